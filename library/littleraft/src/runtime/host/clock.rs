//! The monotonic and wall clocks.

use std::time::Duration;

use littleraft_core::Instant;

/// The initial value of the monotonic clock. It is one hour rather than zero, because the algorithm
/// subtracts timeouts from the current time.
const MONOTONIC_START: Duration = Duration::from_secs(60 * 60);

/// Reads the monotonic clock. Unlike that of the standard library, it advances while the host is
/// suspended, because leases continue to expire on the other replicas during a suspension.
pub(super) fn monotonic() -> Instant {
    Instant::ZERO + MONOTONIC_START + uptime()
}

/// Returns the time on a monotonic clock. `std::time::Instant` would stop during a suspension.
#[cfg(target_os = "linux")]
fn uptime() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// On macOS, `CLOCK_MONOTONIC` is derived from the wall clock and can step backward, which would
/// extend a lease. `CLOCK_MONOTONIC_RAW` is never adjusted, and also advances during sleep.
#[cfg(target_os = "macos")]
fn uptime() -> Duration {
    let now = nix::time::ClockId::from_raw(nix::libc::CLOCK_MONOTONIC_RAW).now();
    now.expect("clock should exist since macOS 10.12").into()
}

/// On Windows, `std` uses the performance counter, which includes standby and hibernation.
#[cfg(not(any(target_os = "linux", target_os = "macos")))]
fn uptime() -> Duration {
    static ORIGIN: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    ORIGIN.get_or_init(std::time::Instant::now).elapsed()
}

/// Returns the time on a monotonic clock that is cheap enough to read for every entry. It advances
/// in steps of up to 10 ms and stops during a suspension, so it must not be used for leases.
#[cfg(target_os = "linux")]
pub(super) fn coarse_uptime() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::MonotonicCoarse);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// Returns the time on a monotonic clock.
#[cfg(not(target_os = "linux"))]
pub(super) fn coarse_uptime() -> Duration {
    uptime()
}
