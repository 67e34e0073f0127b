//! Runs scenarios on the Raft core, with a simulated network, disks and clocks. The core's tests,
//! the playground and the labs use it.
//!
//! A scenario is a list of steps, each consisting of commands, a `----` line and the expected
//! transcript. `command.rs` documents the commands, and `checks.rs` the safety properties that are
//! checked throughout.

mod bootstrap;
mod checks;
mod command;
mod host;
mod parse;
mod script;
mod transcript;
mod view;
mod world;

pub use checks::{Property, Violation};
pub use script::Run;
pub use view::{EntryView, MessageView, ReplicaView};
pub use world::World;
