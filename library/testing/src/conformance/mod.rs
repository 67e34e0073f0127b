//! Conformance checks for state machines and transports.

mod cluster;
mod replicas;
mod state_machine;

use thiserror::Error;

pub use self::cluster::cluster;
pub use self::state_machine::{durable_state_machine, state_machine};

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
    if holds { Ok(()) } else { Err(violation(requirement, found())) }
}

fn violation(requirement: &'static str, found: impl ToString) -> Violation {
    let found = found.to_string();
    Violation { requirement, found }
}
