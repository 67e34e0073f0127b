//! The clocks that a replica goes by.

use std::time::SystemTime;

use little_raft_core::Now;

/// The monotonic clock starts at an hour, not at zero: the algorithm looks back by some timeouts.
const BEGINNING: u64 = 3_600_000_000_000;

/// Reads both clocks.
pub fn now() -> Now {
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    Now {
        monotonic: monotonic(),
        wall: since_1970.map_or(0, |since| since.as_nanos() as u64),
    }
}

/// Nanoseconds since some moment; never goes back. Time counts while the machine is suspended, too: promises of other
/// replicas end meanwhile (rule 8), and `Instant` would not notice.
#[cfg(target_os = "linux")]
pub(crate) fn monotonic() -> u64 {
    let since_boot = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    BEGINNING + since_boot.tv_sec as u64 * 1_000_000_000 + since_boot.tv_nsec as u64
}

/// Nanoseconds since some moment; never goes back.
#[cfg(not(target_os = "linux"))]
pub(crate) fn monotonic() -> u64 {
    static ORIGIN: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    let elapsed = ORIGIN.get_or_init(std::time::Instant::now).elapsed();
    BEGINNING + elapsed.as_nanos() as u64
}
