//! A model checker for the production `Raft`, which explores every order of events within small
//! bounds.
//!
//! It uses `stateright` to explore all states that three replicas can reach. [`Action`] defines the
//! events, [`Bounds`] limits their number, and [`Invariant`] lists the invariants.

mod action;
mod bounds;
mod disk;
mod envelope;
mod invariants;
mod model;
mod properties;
mod quorum;
mod reads;
mod replica;
mod search;
mod state;
mod state_machine;

pub use action::Action;
pub use bounds::{Bounds, Setting};
pub use invariants::Invariant;
pub use model::Cluster;
pub use properties::must_be_reached;
pub use search::{Search, search};
pub use state::State;
