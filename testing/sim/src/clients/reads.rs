//! The kinds of reads, and the state that each kind must observe.

use littleraft::Pending;
use littleraft::error::ReadError;
use littleraft::request::StaleRead;

use crate::report::Violation;

/// A pending read, with the minimum index that it must observe.
pub(crate) enum Read {
    ByToken(u64, Pending<u64, ReadError>),
    Stale(u64, Pending<StaleRead<()>, ReadError>),
}

impl Read {
    pub(crate) fn is_ready(&self) -> bool {
        match self {
            Self::ByToken(_, pending) => pending.is_ready(),
            Self::Stale(_, pending) => pending.is_ready(),
        }
    }

    /// Returns the read's coverage label if the read succeeded, `None` if it failed, or a violation
    /// if it observed a state older than its minimum index.
    pub(crate) fn finish(self) -> Result<Option<&'static str>, Violation> {
        let (invariant, min_index, result) = match self {
            Self::ByToken(min_index, pending) => ("reads by token", min_index, pending.wait()),
            Self::Stale(min_index, pending) => {
                ("stale reads", min_index, pending.wait().map(|read| read.applied))
            }
        };
        match result {
            Ok(applied) if applied < min_index => {
                let description = format!(
                    "a read observed index {applied}, but must observe at least {min_index}"
                );
                Err(Violation { invariant, description })
            }
            ended => Ok(ended.is_ok().then_some(invariant)),
        }
    }
}
