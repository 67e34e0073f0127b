//! Caches the free disk space, because most slices are too small for a system call each.

use std::time::Duration;

use littleraft_wal::Reader;

use crate::workers::Workers;

/// The applied bytes, or else the time, after which the free space is read again.
const BYTES_MAX: usize = 64 << 10;
const AGE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct FreeSpace {
    free_bytes: Option<u64>,
    valid_until: Duration,
    applied_bytes: usize,
}

impl FreeSpace {
    /// Returns the free space, after another `bytes` of entries have been applied.
    pub(super) fn after(&mut self, bytes: usize, log: &Reader, workers: &Workers) -> Option<u64> {
        let now = workers.host.coarse_uptime();
        self.applied_bytes += bytes;
        if now >= self.valid_until || self.applied_bytes >= BYTES_MAX {
            *self =
                Self { free_bytes: log.free_bytes(), valid_until: now + AGE_MAX, applied_bytes: 0 };
        }
        self.free_bytes
    }
}
