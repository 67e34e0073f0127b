//! The free space of the disk, and a reserve of it.
//!
//! The reserve is a file without content. When the disk is full, puts are refused, and the reserve is given free, some of
//! it at a time. So what makes room still works: deletions and compactions need space themselves, in the log and in the
//! store's file.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::fs::statvfs;

/// The least free space with which anything is written.
pub const SPACE_BYTES_MIN: u64 = 1 << 20;
/// The least time between two checks for free space that requests cause.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The size of the reserve. `docs/how-to/run-server.md` states it.
const RESERVE_BYTES: u64 = 64 << 20;
/// The reserve takes at most this part of a small disk: an eighth.
const RESERVE_PART: u64 = 8;
/// The bytes that are given free at once for the log. On a disk that is nearly full, it grows by 1 MiB at a time.
const GIVEN_BYTES: u64 = 2 << 20;
/// The least free space that setting the reserve aside must leave.
const LEFT_BYTES: u64 = GIVEN_BYTES + SPACE_BYTES_MIN;

/// The free space of the disk that has the store's file.
#[derive(Debug)]
pub struct Space {
    dir: PathBuf,
    reserve: Option<Reserve>,
    /// Whether the last write lacked space, or the reserve isn't whole.
    full: AtomicBool,
    /// Whether the disk lacked the least space when a request caused a check, and the time of that check.
    scarce: AtomicBool,
    checked: Mutex<Option<Instant>>,
}

impl Space {
    /// Describes the disk of the store's file `store`, without a reserve.
    pub fn around(store: &Path) -> Self {
        Self {
            dir: store.parent().unwrap_or(Path::new("")).into(),
            reserve: None,
            full: AtomicBool::new(false),
            scarce: AtomicBool::new(false),
            checked: Mutex::default(),
        }
    }

    /// Does the same, and sets a reserve aside beside the file, if there is none yet. If the disk is full, it gives some
    /// of the reserve free, since a start needs space, too.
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
        space.tend_reserve();
        space
    }

    /// Returns whether puts must be refused, so that the rest of the disk is left for what makes room. Checks the disk now
    /// and then, since there may be no writes that do.
    pub fn is_full(&self) -> bool {
        // Nobody waits for the check of another: the file system may hang.
        if let Ok(mut checked) = self.checked.try_lock()
            && checked.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL)
        {
            let scarce = self.free_bytes().is_some_and(|free| free < SPACE_BYTES_MIN);
            self.scarce.store(scarce, Ordering::Relaxed);
            *checked = Some(Instant::now());
        }
        self.full.load(Ordering::Relaxed) || self.scarce.load(Ordering::Relaxed)
    }

    /// Returns whether `bytes` can be written. Takes what is missing from the reserve.
    pub fn has(&self, bytes: u64) -> bool {
        let Some(free) = self.free_bytes() else {
            return true;
        };
        let Some(reserve) = &self.reserve else {
            return free >= bytes;
        };
        // Before they are written, the log may grow.
        let missing = (bytes + GIVEN_BYTES).saturating_sub(free);
        missing == 0 || reserve.held() >= missing && reserve.give(missing)
    }

    /// Returns whether `bytes` are free beside the reserve.
    pub fn has_unreserved(&self, bytes: u64) -> bool {
        self.free_bytes().is_none_or(|free| free >= bytes)
    }

    /// Does the same before a write, and notes the result for [`is_full`](Self::is_full). If there is too little for the
    /// write, the log still gets what it needs.
    pub fn has_for_write(&self, bytes: u64) -> bool {
        let has = self.has(bytes);
        if !has {
            self.feed_log();
        }
        self.note(!has);
        has
    }

    /// Sets the reserve aside again if there is room, or gives some of it free if the disk is full. Only the store's thread
    /// may call this, between its writes: otherwise the reserve could take the space that was checked for a write.
    pub fn tend_reserve(&self) {
        let (Some(reserve), Some(free)) = (&self.reserve, self.free_bytes()) else {
            return;
        };
        let missing = reserve.missing();
        if missing > 0 && free >= missing + LEFT_BYTES {
            reserve.set_aside();
        } else {
            self.feed_log();
        }
        self.note(false);
    }

    fn feed_log(&self) {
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
            match full {
                true => tracing::error!(
                    %dir,
                    "the disk is full: puts are refused until there is space; make room, or delete keys and compact"
                ),
                false => tracing::info!(%dir, "the disk has space again"),
            }
        }
    }
}

/// The file that holds the reserve. Its length is what is left of the reserve.
#[derive(Debug)]
struct Reserve {
    path: PathBuf,
    /// The size of the whole reserve.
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

    /// Returns whether some of it was given free, for want of space. If somebody has deleted the file, the disk may be far from
    /// full.
    fn is_cut(&self) -> bool {
        self.path.exists() && self.missing() > 0
    }

    /// Gives up to `bytes` free. Returns whether that worked.
    fn give(&self, bytes: u64) -> bool {
        self.cut(self.held().saturating_sub(bytes)).is_ok()
    }

    fn cut(&self, left: u64) -> io::Result<()> {
        let file = File::options().write(true).open(&self.path)?;
        file.set_len(left)
    }

    /// Makes the reserve whole. If the file system refuses, the reserve stays as small as it is: otherwise puts would be
    /// refused for ever.
    fn set_aside(&self) {
        let held = self.held();
        if let Err(error) = allocate(&self.path, self.whole.load(Ordering::Relaxed)) {
            not_set_aside(&self.path, &error);
            self.whole.store(held, Ordering::Relaxed);
            // A part may have been allocated. A file that can't be cut holds more than it must, and does no harm.
            let _ = self.cut(held);
        }
    }
}

fn not_set_aside(path: &Path, error: &io::Error) {
    let path = path.display();
    tracing::warn!(%path, %error, "no space is set aside: on a full disk, even deletions may be refused");
}

#[cfg(target_os = "linux")]
fn allocate(path: &Path, bytes: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    let file = crate::data_dir::private().open(path)?;
    let allocate = || fallocate(&file, FallocateFlags::empty(), 0, bytes);
    Ok(rustix::io::retry_on_intr(allocate)?)
}

#[cfg(not(target_os = "linux"))]
fn allocate(_path: &Path, _bytes: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_reserve_is_no_full_disk() {
        let dir = std::env::temp_dir().join(format!("little-raft-reserve-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("the temporary folder is writable");
        let space = Space::with_reserve(&dir.join("store"));
        fs::remove_file(dir.join("reserve")).expect("it was set aside");
        let has = space.has_for_write(1);
        let is_full = space.is_full();
        space.tend_reserve();
        let is_back = dir.join("reserve").exists();
        drop(fs::remove_dir_all(&dir));
        assert!(has && !is_full && is_back, "{has} {is_full} {is_back}");
    }
}
