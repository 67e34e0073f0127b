//! The log entry that a state machine is applying.

use std::time::SystemTime;

use littleraft_core::{ClusterTime, LogId};

use crate::runtime::time::to_system_time;

/// Describes the log entry that is being applied. It is identical on every replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Context {
    /// The entry's index in the log.
    pub index: u64,
    /// The term in which the entry was appended.
    pub term: u64,
    /// The *cluster time* at which the leader appended the entry. Use it instead of the system
    /// clock for timeouts, leases and other intervals.
    ///
    /// Entry timestamps never decrease, even across leader changes, and advance at the rate of a
    /// monotonic clock. If the leader's wall clock jumps, they converge on it gradually, by at most
    /// 100 ms per second.
    ///
    /// The interval between two entries includes any outage, so let
    /// [`on_timer`](crate::StateMachine::next_deadline) expire a lease, which waits after one. If
    /// all replicas have restarted, the outage counts from the last entry.
    ///
    /// **Cluster time is not the date.** After a clock error of one hour is corrected, cluster time
    /// needs ten hours to converge. Don't compare it with timestamps from other sources. If `apply`
    /// needs the date, put the proposer's date into the command. Before an irreversible step, such
    /// as deleting old data, require that a majority of the replicas has reported such a date.
    pub time: SystemTime,
    /// The cluster's [state machine version](crate::StateMachine::VERSION) at this entry. If a
    /// release changes the effect of a command, keep the old one while this version is lower.
    pub version: u32,
}

impl Context {
    /// Creates a context with term 1 and version 0, for unit tests of a state machine.
    pub fn new(index: u64, time: SystemTime) -> Self {
        Self { index, term: 1, time, version: 0 }
    }

    pub(crate) fn at(position: LogId, time: ClusterTime, version: u32) -> Self {
        Self { index: position.index, term: position.term, time: to_system_time(time), version }
    }
}
