//! The log entry that a state machine is applying.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use little_raft_core::LogId;

/// Describes the log entry that is being applied. It is identical on every replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Context {
    /// The entry's index in the log.
    pub index: u64,
    /// The term in which the entry was appended.
    pub term: u64,
    /// The time at which the leader appended the entry. Use it instead of the system clock.
    ///
    /// Entry timestamps never decrease, even across leader changes, and advance at the rate of a
    /// monotonic clock. If the leader's wall clock jumps, they converge on it gradually, by at most
    /// 100 ms per second.
    pub time: SystemTime,
}

impl Context {
    /// Creates a context with term 1, for unit tests of a state machine.
    pub fn new(index: u64, time: SystemTime) -> Self {
        Self {
            index,
            term: 1,
            time,
        }
    }

    pub(crate) fn at(position: LogId, time: u64) -> Self {
        Self {
            term: position.term,
            ..Self::new(position.index, from_unix_nanos(time))
        }
    }
}

/// Converts the log's representation of a time.
pub fn from_unix_nanos(nanos: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(nanos)
}

/// Converts a time to the log's representation, saturating at both ends of its range.
pub fn to_unix_nanos(time: SystemTime) -> u64 {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since_epoch.as_nanos().try_into().unwrap_or(u64::MAX)
}
