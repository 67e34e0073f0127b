//! Conformance checks for applications of [Little Raft](littleraft). Add this crate as a
//! dev-dependency, and call a check from a test. It returns the first violated requirement.
//!
//! | Implementation | Check |
//! |---|---|
//! | [`StateMachine`](littleraft::StateMachine) | [`state_machine()`] |
//! | [`DurableStateMachine`](littleraft::raw::DurableStateMachine) | [`durable_state_machine`] |
//! | [`Cluster`](littleraft::transport::Cluster) | [`cluster()`] |
//!
//! To read the source, start with `state_machine.rs`.

#![warn(missing_debug_implementations)]

mod cluster;
mod replicas;
mod state_machine;

use thiserror::Error;

pub use cluster::cluster;
pub use state_machine::{durable_state_machine, state_machine};

/// A requirement that an implementation violates.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("requirement violated: {requirement}; observed: {found}")]
#[non_exhaustive]
pub struct Violation {
    /// The requirement, as stated in the trait's documentation.
    pub requirement: &'static str,
    /// The observed behavior that violates the requirement.
    pub found: String,
}

/// Returns an error unless the requirement holds.
fn ensure(
    holds: bool,
    requirement: &'static str,
    found: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds {
        Ok(())
    } else {
        Err(violation(requirement, found()))
    }
}

fn violation(requirement: &'static str, found: impl ToString) -> Violation {
    let found = found.to_string();
    Violation { requirement, found }
}
