//! The result of a run, and the invariant that it violated, if it did.

use std::any::Any;
use std::fmt;

use little_raft_tools::record::playback::Record;

use crate::coverage::Coverage;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's name: one word or a few.
    pub invariant: &'static str,
    /// The details.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}

/// Returns a violation of this invariant unless it `holds`.
pub(crate) fn ensure(
    holds: bool,
    invariant: &'static str,
    what: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds {
        return Ok(());
    }
    Err(Violation {
        invariant,
        what: what(),
    })
}

/// The result of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The number of initial members.
    pub replicas: u64,
    /// The hash over the whole event log.
    pub hash: u64,
    /// The number of lines in the event log.
    pub events: u64,
    /// The simulated time, in nanoseconds.
    pub virtual_nanos: u64,
    /// The number of commands that were applied and answered.
    pub acknowledged: u64,
    /// The number of reads that were served.
    pub reads: u64,
    /// The number of commands that were certainly not applied.
    pub refused: u64,
    /// The number of commands whose outcome stayed unknown.
    pub unknown: u64,
    /// The last index that was committed.
    pub committed: u64,
    /// The replicas' records, if the [options](crate::Options::record) ask for them. `little-raft play` shows them.
    pub records: Vec<Record>,
    /// How often each hard situation was reached.
    pub coverage: Coverage,
    /// The invariant that was violated, if one was.
    pub violation: Option<Violation>,
}

/// Returns the text that a thread panicked with.
pub(crate) fn text_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| text.to_string());
    text.or(panic.downcast_ref::<String>().cloned())
        .unwrap_or_default()
}
