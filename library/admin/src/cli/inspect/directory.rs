//! Reads a data directory without changing it.
//!
//! The log of a group may be complete only once its host's journal has been replayed, so writes
//! succeed, but stay in memory. No lock is kept, because a pager could then prevent a restart. All
//! data has checksums, so a replica that starts in the meantime can only cause an error.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft_wal::{Disk, DiskFile, DiskLock, OfflineWal, RealDisk};
use parking_lot::Mutex;

use crate::offline::read_log;

pub(super) fn read(dir: &Path) -> io::Result<OfflineWal> {
    let failed = |problem: &str| io::Error::other(format!("{} {problem}", dir.display()));
    let is_locked = |lock: File| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
    if File::open(dir.join("lock")).is_ok_and(is_locked) {
        return Err(failed("is in use; omit --data-dir to read a running replica"));
    }
    let log = read_log(Arc::new(Overlay::default()), dir).map_err(io::Error::other)?;
    log.ok_or_else(|| failed("is not the data directory of a replica"))
}

/// The real disk, with writes on top that are only in memory.
#[derive(Default)]
struct Overlay(Mutex<BTreeMap<PathBuf, Arc<Writes>>>);

/// The offset and the bytes of each write to a file, in order.
type Writes = Mutex<Vec<(u64, Vec<u8>)>>;

struct OverlayFile {
    file: Mutex<File>,
    writes: Arc<Writes>,
}

struct NoLock;

impl DiskLock for NoLock {}

fn read_only<T>() -> io::Result<T> {
    Err(ErrorKind::ReadOnlyFilesystem.into())
}

impl Disk for Overlay {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = Mutex::new(File::open(path)?);
        let writes = self.0.lock().entry(path.into()).or_default().clone();
        Ok(Arc::new(OverlayFile { file, writes }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(dir)
    }

    fn lock(&self, _: &Path) -> io::Result<Box<dyn DiskLock>> {
        Ok(Box::new(NoLock))
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn create(&self, _: &Path) -> io::Result<Arc<dyn DiskFile>> {
        read_only()
    }

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        read_only()
    }
}

impl DiskFile for OverlayFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let count = self.length()?.saturating_sub(offset).min(buffer.len() as u64);
        let buffer = &mut buffer[..count as usize];
        let mut file = self.file.lock();
        file.seek(SeekFrom::Start(offset))?;
        file.read_exact(buffer)?;
        for (at, bytes) in self.writes.lock().iter() {
            let source = bytes.get(offset.saturating_sub(*at) as usize..).unwrap_or_default();
            let target = buffer.get_mut(at.saturating_sub(offset) as usize..).unwrap_or_default();
            let overlap = source.len().min(target.len());
            target[..overlap].copy_from_slice(&source[..overlap]);
        }
        Ok(buffer.len())
    }

    /// A replay only overwrites, so the length of the file stays the same.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.writes.lock().push((offset, bytes.into()));
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.lock().metadata()?.len())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn is_at(&self, _: &Path) -> io::Result<bool> {
        Ok(true)
    }

    fn reserve(&self, _: u64) -> io::Result<()> {
        read_only()
    }
}
