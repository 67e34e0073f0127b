//! A model checker for the production `Raft`: it explores every order of events within small bounds.
//!
//! The crate `stateright` explores all states that three replicas can reach. An event is an [`Action`]. The [`Bounds`]
//! limit the number of events. The invariants are listed in [`Broken`].

mod action;
mod bounds;
mod disk;
mod known;
mod letter;
mod machine;
mod model;
mod properties;
mod quorum;
mod reads;
mod replica;
mod search;
mod state;

pub use action::Action;
pub use bounds::{Bounds, Setting};
pub use known::Broken;
pub use model::Cluster;
pub use properties::must_be_reached;
pub use search::{Search, search};
pub use state::State;
