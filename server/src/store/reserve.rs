//! A file that reserves disk space, and shrinks to release that space when the disk is full.
//!
//! Deletions, elections and restarts also write to the disk, so some space must be set aside for
//! them.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// The full size of the reserve file. On a small disk, the file is limited to an eighth of the
/// disk. Documented in `server/docs/run-server.md`.
const RESERVE_BYTES: u64 = 64 << 20;
/// The reserve file shrinks when the free disk space falls below this number of bytes.
pub(super) const FREE_BYTES_MIN: u64 = 2 << 20;
/// The amount of disk space that is free after the reserve file shrinks. The file also leaves at
/// least this amount free when it grows.
const FREE_BYTES_TARGET: u64 = 2 * FREE_BYTES_MIN;
/// The part of the reserve file that is released only at startup, when the replica must write a few
/// small files.
const RESTART_RESERVE_BYTES: u64 = 1 << 20;
/// The free space that one startup gets.
const STARTUP_BYTES: u64 = 128 << 10;

/// The reserve in one data directory.
#[derive(Debug)]
pub(super) struct Reserve {
    dir: PathBuf,
    path: PathBuf,
}

/// A measurement of the disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    /// The free space, which excludes the reserve.
    pub free: u64,
    /// The current size of the reserve.
    pub reserved: u64,
    /// The size of a complete reserve.
    complete: u64,
}

impl Reserve {
    /// Returns the reserve in `dir`, without creating its file.
    pub fn new(dir: &Path) -> Self {
        let dir = dir.to_owned();
        let path = dir.join("reserve");
        Self { dir, path }
    }

    /// Measures the disk.
    ///
    /// # Errors
    /// Returns an error if the directory is missing or unreadable.
    pub fn usage(&self) -> io::Result<Usage> {
        let disk = statvfs(&self.dir)?;
        let reserved = match fs::metadata(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            file => file?.len(),
        };
        Ok(Usage {
            free: disk.f_bavail * disk.f_frsize,
            reserved,
            complete: RESERVE_BYTES.min(disk.f_blocks * disk.f_frsize / 8),
        })
    }

    /// Creates, grows or shrinks the file.
    ///
    /// # Errors
    /// Returns an error if the space cannot be allocated.
    pub fn resize(&self, bytes: u64) -> io::Result<()> {
        let mut options = File::options();
        options.write(true).create(true).truncate(false);
        let file = options.mode(0o600).open(&self.path)?;
        if bytes > file.metadata()?.len() { allocate(&file, bytes) } else { file.set_len(bytes) }
    }
}

impl Usage {
    /// Returns whether the disk is too full to hold both new data and a full-size reserve file.
    pub fn is_full(self, was_full: bool) -> bool {
        // Two thresholds keep the result from flapping.
        let margin = if was_full { FREE_BYTES_TARGET } else { FREE_BYTES_MIN };
        self.free < FREE_BYTES_MIN || self.free + self.reserved < self.complete + margin
    }

    /// Returns the size that the reserve should have in a running replica.
    pub fn target(self) -> u64 {
        let available = (self.free + self.reserved).saturating_sub(FREE_BYTES_TARGET);
        if available >= self.complete || self.free < FREE_BYTES_MIN {
            available.min(self.complete).max(self.minimum())
        } else {
            self.reserved
        }
    }

    /// Returns the minimum size to which a running replica may shrink the reserve file.
    fn minimum(self) -> u64 {
        self.reserved.min(RESTART_RESERVE_BYTES)
    }

    /// Returns the size of the reserve that leaves enough space for a startup.
    pub fn startup_target(self) -> u64 {
        let missing = STARTUP_BYTES.saturating_sub(self.free);
        self.target().min(self.reserved.saturating_sub(missing))
    }
}

fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    let allocate = || fallocate(file, FallocateFlags::empty(), 0, bytes);
    Ok(rustix::io::retry_on_intr(allocate)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(free_mib: u64, reserved_mib: u64) -> Usage {
        Usage { free: free_mib << 20, reserved: reserved_mib << 20, complete: 64 << 20 }
    }

    #[test]
    fn reserve_is_released_in_steps_and_restored_at_once() {
        let target = |free, reserved| usage(free, reserved).target() >> 20;
        assert_eq!([target(1000, 0), target(2, 64)], [64, 64]);
        assert_eq!([target(0, 64), target(1, 60), target(0, 3)], [60, 57, 1]);
        assert_eq!([target(47, 20), target(48, 20)], [20, 64]);
    }

    #[test]
    fn startup_uses_the_last_part_and_never_grows_the_reserve() {
        assert_eq!(usage(0, 1).startup_target(), (1 << 20) - STARTUP_BYTES);
        assert_eq!(usage(1, 1).startup_target(), 1 << 20);
        assert_eq!(usage(1000, 0).startup_target(), 0);
    }

    #[test]
    fn disk_is_full_until_the_reserve_fits_again() {
        assert!(!usage(2, 64).is_full(false) && !usage(1000, 0).is_full(false));
        assert!(usage(1, 64).is_full(false) && usage(50, 0).is_full(false));
        assert!(usage(47, 20).is_full(true) && !usage(48, 20).is_full(true));
    }
}
