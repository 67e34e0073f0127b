//! The monotonic and wall clocks.

use std::time::SystemTime;

use little_raft_core::Now;

use crate::platform::uptime;

/// The initial value of the monotonic clock. It is one hour rather than zero, because the algorithm
/// subtracts timeouts from the current time.
const MONOTONIC_START: u64 = 3_600_000_000_000;

/// Reads both clocks.
pub fn now() -> Now {
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    Now {
        monotonic: monotonic(),
        wall: since_1970.map_or(0, |since| since.as_nanos() as u64),
    }
}

/// Returns monotonic time in nanoseconds. Unlike `Instant`, this clock advances while the host is
/// suspended. This is necessary because leases continue to expire on the other replicas during a
/// suspension.
pub(crate) fn monotonic() -> u64 {
    MONOTONIC_START + uptime().as_nanos() as u64
}
