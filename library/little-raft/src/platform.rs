//! The operations that differ between operating systems.

use std::path::Path;
use std::time::Duration;

/// Returns the time on a monotonic clock. `Instant` would stop during a suspension.
#[cfg(target_os = "linux")]
pub(crate) fn uptime() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// On macOS, `CLOCK_MONOTONIC` is derived from the wall clock and can step backward, which would
/// extend a lease. `CLOCK_MONOTONIC_RAW` is never adjusted, and also advances during sleep.
#[cfg(target_os = "macos")]
pub(crate) fn uptime() -> Duration {
    let now = nix::time::ClockId::from_raw(nix::libc::CLOCK_MONOTONIC_RAW).now();
    now.expect("clock should exist since macOS 10.12").into()
}

/// On Windows, `Instant` uses the performance counter, which includes standby and hibernation.
#[cfg(not(any(target_os = "linux", target_os = "macos")))]
pub(crate) fn uptime() -> Duration {
    static ORIGIN: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    ORIGIN.get_or_init(std::time::Instant::now).elapsed()
}

/// Returns the time on a monotonic clock that is cheap enough to read for every entry. It advances
/// in steps of up to 10 ms and stops during a suspension, so it must not be used for leases.
#[cfg(target_os = "linux")]
pub(crate) fn coarse_uptime() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::MonotonicCoarse);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

#[cfg(not(target_os = "linux"))]
pub(crate) use uptime as coarse_uptime;

/// Evicts a file from the page cache, so that later reads come from the disk. Does nothing if the
/// file cannot be opened, or on systems other than Linux.
pub fn drop_from_page_cache(path: &Path) {
    #[cfg(target_os = "linux")]
    if let Ok(file) = std::fs::File::open(path) {
        // A failure only delays the detection of corruption.
        let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = path;
}
