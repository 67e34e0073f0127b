//! Tracks free disk space and maintains an emergency reserve.
//!
//! The reserve is a preallocated file. When the disk is full, puts are rejected and the reserve is
//! released incrementally. This keeps deletions and compactions working, because they must write to
//! the log and the store file before they can free any space.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// The minimum free space required for any write.
pub const SPACE_BYTES_MIN: u64 = 1 << 20;
/// The minimum interval between free space checks triggered by requests.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The size of the reserve. Documented in `docs/how-to/run-server.md`.
const RESERVE_BYTES: u64 = 64 << 20;
/// On a small disk, the reserve is limited to an eighth of the capacity.
const RESERVE_PART: u64 = 8;
/// The amount of the reserve that is released at a time for the log. On a nearly full disk, the log
/// grows in 1 MiB steps.
const GIVEN_BYTES: u64 = 2 << 20;
/// The free space that must remain after allocating the reserve.
const LEFT_BYTES: u64 = GIVEN_BYTES + SPACE_BYTES_MIN;

/// Tracks the free space on the store's disk.
#[derive(Debug)]
pub struct Space {
    dir: PathBuf,
    reserve: Option<Reserve>,
    /// Whether the last write lacked space, or part of the reserve has been released.
    full: AtomicBool,
    /// Whether free space was below the minimum at the last check that a request triggered.
    /// `checked` holds the time of that check.
    scarce: AtomicBool,
    checked: Mutex<Option<Instant>>,
}

impl Space {
    /// Tracks the disk that contains `store`, without a reserve.
    pub fn around(store: &Path) -> Self {
        Self {
            dir: store.parent().unwrap_or(Path::new("")).into(),
            reserve: None,
            full: AtomicBool::new(false),
            scarce: AtomicBool::new(false),
            checked: Mutex::default(),
        }
    }

    /// Tracks the disk that contains `store`, and creates a reserve file in the same directory if
    /// none exists. If the disk is full, part of the reserve is released, because startup also
    /// needs space.
    pub fn with_reserve(store: &Path) -> Self {
        let mut space = Self::around(store);
        let path = space.dir.join("reserve");
        if let Ok(disk) = statvfs(&space.dir) {
            let whole = RESERVE_BYTES.min(disk.f_blocks * disk.f_frsize / RESERVE_PART);
            let has_room = disk.f_bavail * disk.f_frsize >= whole + LEFT_BYTES;
            if has_room || path.exists() {
                let whole = AtomicU64::new(whole);
                space.reserve = Some(Reserve { path, whole });
            } else {
                not_set_aside(&path, &io::ErrorKind::StorageFull.into());
            }
        }
        space.maintain_reserve();
        space
    }

    /// Returns whether puts must be rejected to leave the remaining space for deletions and
    /// compactions. This method also rechecks the free space periodically, because there may be no
    /// writes to trigger a check.
    pub fn is_full(&self) -> bool {
        // Never wait for another thread's check, because the file system may hang.
        if let Ok(mut checked) = self.checked.try_lock()
            && checked.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL)
        {
            let scarce = self.free_bytes().is_some_and(|free| free < SPACE_BYTES_MIN);
            self.scarce.store(scarce, Ordering::Relaxed);
            *checked = Some(Instant::now());
        }
        self.full.load(Ordering::Relaxed) || self.scarce.load(Ordering::Relaxed)
    }

    /// Returns whether `bytes` can be written, releasing any shortfall from the reserve.
    pub fn has(&self, bytes: u64) -> bool {
        let Some(free) = self.free_bytes() else {
            return true;
        };
        let Some(reserve) = &self.reserve else {
            return free >= bytes;
        };
        // Leave extra space, because the log may grow before the write happens.
        let missing = (bytes + GIVEN_BYTES).saturating_sub(free);
        missing == 0 || reserve.held() >= missing && reserve.give(missing)
    }

    /// Returns whether `bytes` are free without using the reserve.
    pub fn has_unreserved(&self, bytes: u64) -> bool {
        self.free_bytes().is_none_or(|free| free >= bytes)
    }

    /// Checks for space before a write and records the result for [`is_full`](Self::is_full). Part
    /// of the reserve is released for the log even if there is not enough space for the write.
    pub fn has_for_write(&self, bytes: u64) -> bool {
        let has = self.has(bytes);
        if !has {
            self.release_for_log();
        }
        self.note(!has);
        has
    }

    /// Replenishes the reserve if there is room, or releases part of the reserve if the disk is
    /// full. Only the maintenance thread may call this method, and only between writes. Otherwise,
    /// the reserve could take space that a pending write is relying on.
    pub fn maintain_reserve(&self) {
        let (Some(reserve), Some(free)) = (&self.reserve, self.free_bytes()) else {
            return;
        };
        let missing = reserve.missing();
        if missing > 0 && free >= missing + LEFT_BYTES {
            reserve.replenish();
        } else {
            self.release_for_log();
        }
        self.note(false);
    }

    fn release_for_log(&self) {
        if let (Some(reserve), Some(free)) = (&self.reserve, self.free_bytes())
            && free < SPACE_BYTES_MIN
        {
            reserve.give(GIVEN_BYTES);
        }
    }

    fn free_bytes(&self) -> Option<u64> {
        let disk = statvfs(&self.dir).ok()?;
        Some(disk.f_bavail * disk.f_frsize)
    }

    fn note(&self, lacks: bool) {
        let reserve = self.reserve.as_ref();
        let full = lacks || reserve.is_some_and(Reserve::is_cut);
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

/// The reserve file. Its length is the remaining reserve.
#[derive(Debug)]
struct Reserve {
    path: PathBuf,
    /// The target size of the reserve.
    whole: AtomicU64,
}

impl Reserve {
    fn held(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |file| file.len())
    }

    fn missing(&self) -> u64 {
        let whole = self.whole.load(Ordering::Relaxed);
        whole.saturating_sub(self.held())
    }

    /// Returns whether part of the reserve was released for lack of space. Returns `false` if the
    /// reserve file was deleted, because the disk may be far from full in that case.
    fn is_cut(&self) -> bool {
        self.path.exists() && self.missing() > 0
    }

    /// Releases up to `bytes` and returns whether that succeeded.
    fn give(&self, bytes: u64) -> bool {
        self.cut(self.held().saturating_sub(bytes)).is_ok()
    }

    fn cut(&self, left: u64) -> io::Result<()> {
        let file = File::options().write(true).open(&self.path)?;
        file.set_len(left)
    }

    /// Restores the reserve to its target size. If allocation fails, the target is lowered to the
    /// current size, because puts are rejected while the reserve is below its target and would
    /// otherwise be rejected forever.
    fn replenish(&self) {
        let held = self.held();
        if let Err(error) = allocate(&self.path, self.whole.load(Ordering::Relaxed)) {
            not_set_aside(&self.path, &error);
            self.whole.store(held, Ordering::Relaxed);
            // Undo any partial allocation. If truncation fails, the file is merely larger than
            // necessary.
            let _ = self.cut(held);
        }
    }
}

fn not_set_aside(path: &Path, error: &io::Error) {
    let path = path.display();
    tracing::warn!(%path, %error, "cannot reserve disk space; if the disk fills up, even deletions may be rejected");
}

fn allocate(path: &Path, bytes: u64) -> io::Result<()> {
    let file = crate::data_dir::private().open(path)?;
    let allocate = || fallocate(&file, FallocateFlags::empty(), 0, bytes);
    Ok(rustix::io::retry_on_intr(allocate)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_reserve_does_not_mean_disk_full() {
        let dir = std::env::temp_dir().join(format!("little-raft-reserve-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("temp dir should be writable");
        let space = Space::with_reserve(&dir.join("store"));
        fs::remove_file(dir.join("reserve")).expect("reserve should exist");
        let has = space.has_for_write(1);
        let is_full = space.is_full();
        space.maintain_reserve();
        let is_back = dir.join("reserve").exists();
        drop(fs::remove_dir_all(&dir));
        assert!(has && !is_full && is_back, "{has} {is_full} {is_back}");
    }
}
