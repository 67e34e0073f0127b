//! The result of a run, including any violated invariant.

use std::any::Any;
use std::fmt;

use crate::coverage::Coverage;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the invariant.
    pub invariant: &'static str,
    /// A description of the violation.
    pub description: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.description)
    }
}

/// Returns a violation of `invariant` unless `holds` is true.
pub(crate) fn ensure(
    holds: bool,
    invariant: &'static str,
    description: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds {
        return Ok(());
    }
    Err(Violation { invariant, description: description() })
}

/// The result of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The number of initial members.
    pub replicas: u64,
    /// The hash of the event log.
    pub hash: u64,
    /// The number of lines in the event log.
    pub events: u64,
    /// The simulated time, in nanoseconds.
    pub virtual_nanos: u64,
    /// The number of commands that were applied and acknowledged.
    pub acknowledged: u64,
    /// The number of reads that were served.
    pub reads: u64,
    /// The number of commands that were rejected.
    pub refused: u64,
    /// The number of commands with an unknown outcome.
    pub unknown: u64,
    /// The last index that was committed.
    pub committed: u64,
    /// The number of times each coverage point was reached.
    pub coverage: Coverage,
    /// The violated invariant, if any.
    pub violation: Option<Violation>,
}

/// Returns the message of a panic.
pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| text.to_string());
    text.or(panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}
