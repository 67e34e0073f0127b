//! Tracks free disk space and maintains an emergency reserve.
//!
//! The reserve is a preallocated file. When the disk is full, puts are rejected and the reserve is
//! released incrementally. This keeps deletions and compactions working, because they must write to
//! the log and the store file before they can free any space.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::reserve::{FREE_BYTES_MIN, Reserve, Usage};

/// The minimum free space required for any write.
pub const SPACE_BYTES_MIN: u64 = 1 << 20;
/// The free space required for a flush, as a multiple of the size of the new records.
/// [`SPACE_BYTES_MIN`] is required in addition. The margin is needed because redb copies pages on
/// write.
pub const SPACE_FACTOR: u64 = 4;
/// The minimum interval between free space checks triggered by requests.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Tracks the free space on the store's disk.
#[derive(Debug)]
pub struct Space {
    dir: PathBuf,
    reserve: Reserve,
    /// Whether the reserve is used. Offline commands leave it alone.
    has_reserve: bool,
    /// Whether the last write lacked space, or the disk has no room for a complete reserve.
    full: AtomicBool,
    /// Whether free space was insufficient at the last check that a request triggered.
    /// `checked_at` holds the time of that check.
    is_low: AtomicBool,
    checked_at: Mutex<Option<Instant>>,
    /// Whether the last attempt to resize the reserve has failed.
    is_failing: AtomicBool,
}

impl Space {
    /// Tracks the disk that contains `store`, without a reserve.
    pub fn without_reserve(store: &Path) -> Self {
        let dir = store.parent().unwrap_or(Path::new(""));
        Self {
            dir: dir.into(),
            reserve: Reserve::new(dir),
            has_reserve: false,
            full: AtomicBool::new(false),
            is_low: AtomicBool::new(false),
            checked_at: Mutex::default(),
            is_failing: AtomicBool::new(false),
        }
    }

    /// Tracks the disk that contains `store`, and creates a reserve file in the same directory if
    /// none exists. If the disk is full, part of the reserve is released, because startup also
    /// needs space.
    pub fn with_reserve(store: &Path) -> Self {
        let mut space = Self::without_reserve(store);
        space.has_reserve = true;
        space.resize(Usage::startup_target);
        space.maintain_reserve();
        space
    }

    /// Returns whether puts must be rejected to leave the remaining space for deletions and
    /// compactions. This method also rechecks the free space periodically, because there may be no
    /// writes to trigger a check.
    ///
    /// Puts are also rejected before the unflushed records become too large to flush, because no
    /// deletion can free any space until they have been flushed.
    pub fn is_full(&self, unflushed_bytes: u64) -> bool {
        // Never wait for another thread's check, because the file system may hang.
        if let Some(mut checked_at) = self.checked_at.try_lock()
            && checked_at.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL)
        {
            // The additional multiple is a margin for the puts that are in progress.
            let needed = unflushed_bytes * (SPACE_FACTOR + 1);
            let is_low = self.reserve.usage().is_ok_and(|usage| {
                usage.free < SPACE_BYTES_MIN || usage.free + usage.reserved < needed
            });
            self.is_low.store(is_low, Ordering::Relaxed);
            *checked_at = Some(Instant::now());
        }
        self.full.load(Ordering::Relaxed) || self.is_low.load(Ordering::Relaxed)
    }

    /// Returns whether `bytes` can be written, releasing any shortfall from the reserve.
    pub fn make_room(&self, bytes: u64) -> bool {
        let Some(usage) = self.usage() else {
            return self.has_unreserved(bytes);
        };
        // Leave extra space, because the log may grow before the write happens.
        let missing = (bytes + FREE_BYTES_MIN).saturating_sub(usage.free);
        let remaining = usage.reserved.checked_sub(missing);
        missing == 0 || remaining.is_some_and(|remaining| self.reserve.resize(remaining).is_ok())
    }

    /// Returns whether `bytes` are free without using the reserve.
    pub fn has_unreserved(&self, bytes: u64) -> bool {
        self.free_bytes().is_none_or(|free| free >= bytes)
    }

    /// Checks for space before a write and records the result for [`is_full`](Self::is_full). Part
    /// of the reserve is released for the log even if there is not enough space for the write.
    pub fn make_room_for_write(&self, bytes: u64) -> bool {
        let has_room = self.make_room(bytes);
        if !has_room {
            self.resize(|usage| usage.target().min(usage.reserved));
        }
        self.update_full(!has_room);
        has_room
    }

    /// Replenishes the reserve if there is room, or releases part of the reserve if the disk is
    /// full. Only the maintenance thread may call this method, and only between writes. Otherwise,
    /// the reserve could take space that a pending write is relying on.
    pub fn maintain_reserve(&self) {
        self.resize(Usage::target);
        self.update_full(false);
    }

    fn resize(&self, target: fn(Usage) -> u64) {
        let Some(usage) = self.usage().filter(|usage| target(*usage) != usage.reserved) else {
            return;
        };
        let resized = self.reserve.resize(target(usage));
        if !self.is_failing.swap(resized.is_err(), Ordering::Relaxed)
            && let Err(error) = resized
        {
            let dir = self.dir.display();
            tracing::warn!(
                %dir,
                %error,
                "cannot reserve disk space; if the disk fills up, even deletions may be rejected"
            );
        }
    }

    /// Returns the disk usage, or `None` if there is no reserve or the usage is unavailable.
    fn usage(&self) -> Option<Usage> {
        if self.has_reserve { self.reserve.usage().ok() } else { None }
    }

    fn free_bytes(&self) -> Option<u64> {
        Some(self.reserve.usage().ok()?.free)
    }

    fn update_full(&self, lacks_space: bool) {
        let was_full = self.full.load(Ordering::Relaxed);
        let full = lacks_space || self.usage().is_some_and(|usage| usage.is_full(was_full));
        if self.full.swap(full, Ordering::Relaxed) != full {
            let dir = self.dir.display();
            if full {
                tracing::error!(
                    %dir,
                    "the disk is full, so puts are rejected; free up space, or delete keys and \
                     compact"
                )
            } else {
                tracing::info!(%dir, "disk space is available again")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn puts_are_rejected_before_a_flush_becomes_impossible() {
        let store = std::env::temp_dir().join("store");
        let is_full = |unflushed_bytes| Space::without_reserve(&store).is_full(unflushed_bytes);
        assert!(!is_full(1) && is_full(1 << 60));
    }

    #[test]
    fn deleted_reserve_does_not_mean_disk_full() {
        let dir = tempfile::tempdir().expect("temp dir should be writable");
        let dir = dir.path();
        let space = Space::with_reserve(&dir.join("store"));
        fs::remove_file(dir.join("reserve")).expect("reserve should exist");
        let has_room = space.make_room_for_write(1);
        let is_full = space.is_full(0);
        space.maintain_reserve();
        let is_recreated = dir.join("reserve").exists();
        assert!(has_room && !is_full && is_recreated, "{has_room} {is_full} {is_recreated}");
    }
}
