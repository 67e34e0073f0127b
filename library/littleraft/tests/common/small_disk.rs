//! A directory of the real disk that has a size limit, and whose files can become unreadable.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use littleraft::internal::WalStorage;
use littleraft::raw::{Kind, RawStateMachine};
use littleraft_wal::{Disk, DiskFile, DiskLock, Options, RealDisk};

#[derive(Clone)]
pub struct SmallDisk {
    dir: PathBuf,
    capacity: Arc<AtomicU64>,
    /// A file that cannot be opened.
    pub unreadable: Option<PathBuf>,
    /// No snapshot file is created while this is locked.
    pub snapshot_gate: Arc<Mutex<()>>,
}

impl SmallDisk {
    pub fn new(dir: PathBuf, capacity: u64) -> Self {
        Self {
            dir,
            capacity: Arc::new(capacity.into()),
            unreadable: None,
            snapshot_gate: Arc::default(),
        }
    }

    /// Returns the storage that the builder would create for `M`.
    pub fn storage<M: RawStateMachine>(&self) -> WalStorage {
        let options = Options {
            leaves_room: !M::Kind::IS_DURABLE,
            ..Options::default()
        };
        WalStorage::on(Arc::new(self.clone()), &self.dir, options)
    }

    /// Takes all free space, as another application would.
    pub fn fill(&self) {
        self.capacity.store(bytes_in(&self.dir), Ordering::SeqCst);
    }

    fn free(&self) -> u64 {
        self.capacity
            .load(Ordering::SeqCst)
            .saturating_sub(bytes_in(&self.dir))
    }

    fn limit(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(LimitedFile {
            disk: self.clone(),
            file,
        })
    }
}

/// Returns the size of a file or a directory, which may be deleted concurrently.
fn bytes_in(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

impl Disk for SmallDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        if self.unreadable.as_deref() == Some(path) {
            return Err(io::Error::other("bad sector"));
        }
        Ok(self.limit(RealDisk.open(path)?))
    }
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        if path.starts_with(self.dir.join("snapshots")) {
            drop(self.snapshot_gate.lock());
        }
        Ok(self.limit(RealDisk.create(path)?))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(dir)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.sync_dir(dir)
    }
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.create_dir(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        RealDisk.lock(path)
    }
    fn free_bytes(&self, _: &Path) -> Option<u64> {
        Some(self.free())
    }
}

struct LimitedFile {
    disk: SmallDisk,
    file: Arc<dyn DiskFile>,
}

impl LimitedFile {
    fn check_growth(&self, length: u64) -> io::Result<()> {
        if length > self.file.length()? + self.disk.free() {
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl DiskFile for LimitedFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.check_growth(offset + bytes.len() as u64)?;
        self.file.write_at(bytes, offset)
    }
    fn reserve(&self, bytes: u64) -> io::Result<()> {
        self.check_growth(bytes)?;
        self.file.reserve(bytes)
    }
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }
    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }
    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.file.is_at(path)
    }
}
