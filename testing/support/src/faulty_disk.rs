//! A disk that can fill up, stall and fail.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use littleraft_wal::{Disk, DiskFile, DiskLock, MemoryDisk, RealDisk};
use parking_lot::Mutex;

type AppendHook = Box<dyn Fn(&[u8]) -> io::Result<()> + Send + Sync>;

/// A wrapper that injects faults into another disk.
#[derive(Clone)]
pub struct FaultyDisk {
    inner: Arc<dyn Disk>,
    /// The real directory whose size counts toward the capacity.
    dir: Option<PathBuf>,
    capacity: Arc<AtomicU64>,
    append_hook: Arc<OnceLock<AppendHook>>,
    open_files: Arc<AtomicUsize>,
    /// A file that cannot be opened.
    pub unreadable: Option<PathBuf>,
    /// A file or directory whose device cannot be looked up.
    pub inaccessible: Option<PathBuf>,
    /// No snapshot file is created while this is locked.
    pub snapshot_gate: Arc<Mutex<()>>,
}

impl FaultyDisk {
    /// Returns an unlimited disk in memory, which does not report its free space.
    pub fn in_memory() -> Self {
        Self {
            inner: Arc::new(MemoryDisk::new()),
            dir: None,
            capacity: Arc::new(u64::MAX.into()),
            append_hook: Arc::default(),
            open_files: Arc::default(),
            unreadable: None,
            inaccessible: None,
            snapshot_gate: Arc::default(),
        }
    }

    /// Returns the real disk, with a size limit for `dir`.
    pub fn limited(dir: PathBuf, capacity: u64) -> Self {
        Self {
            inner: Arc::new(RealDisk),
            dir: Some(dir),
            capacity: Arc::new(capacity.into()),
            ..Self::in_memory()
        }
    }

    /// Takes all free space, as another application would.
    pub fn fill(&self) {
        self.capacity.store(self.used(), Ordering::SeqCst);
    }

    /// Removes the size limit.
    pub fn free_space(&self) {
        self.capacity.store(u64::MAX, Ordering::SeqCst);
    }

    /// Calls `hook` with the bytes of each later append to the log, which it can delay or fail.
    /// This covers the first segment (1 MiB), because later ones are created under another name.
    pub fn before_append(&self, hook: impl Fn(&[u8]) -> io::Result<()> + Send + Sync + 'static) {
        let is_first = self.append_hook.set(Box::new(hook)).is_ok();
        assert!(is_first, "a disk should have only one hook");
    }

    /// Makes all later appends fail.
    pub fn fail_appends(&self) {
        self.before_append(|_| Err(io::Error::other("injected failure")));
    }

    /// Returns a gate that blocks appends while it is locked.
    pub fn gate_appends(&self) -> Arc<Mutex<()>> {
        let gate = Arc::new(Mutex::new(()));
        let shared = gate.clone();
        self.before_append(move |_| {
            drop(shared.lock());
            Ok(())
        });
        gate
    }

    /// Returns the number of open file handles.
    pub fn open_files(&self) -> usize {
        self.open_files.load(Ordering::SeqCst)
    }

    fn used(&self) -> u64 {
        self.dir.as_deref().map_or(0, bytes_in)
    }

    fn free(&self) -> u64 {
        let capacity = self.capacity.load(Ordering::SeqCst);
        capacity.saturating_sub(self.used())
    }

    fn wrap(&self, path: &Path, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        self.open_files.fetch_add(1, Ordering::SeqCst);
        Arc::new(FaultyFile {
            disk: self.clone(),
            file,
            is_segment: path.extension() == Some("wal".as_ref()),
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

impl Disk for FaultyDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        if self.unreadable.as_deref() == Some(path) {
            return Err(io::Error::other("bad sector"));
        }
        Ok(self.wrap(path, self.inner.open(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        if path.parent().is_some_and(|dir| dir.ends_with("snapshots")) {
            drop(self.snapshot_gate.lock());
        }
        Ok(self.wrap(path, self.inner.create(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.inner.remove(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inner.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.sync_dir(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.create_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.inner.lock(path)
    }

    fn free_bytes(&self, _: &Path) -> Option<u64> {
        self.dir.is_some().then(|| self.free())
    }

    fn device(&self, path: &Path) -> io::Result<Option<u64>> {
        if self.inaccessible.as_deref() == Some(path) {
            return Err(io::Error::other("injected failure"));
        }
        self.inner.device(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.remove_dir(dir)
    }
}

struct FaultyFile {
    disk: FaultyDisk,
    file: Arc<dyn DiskFile>,
    is_segment: bool,
}

impl FaultyFile {
    fn check_growth(&self, length: u64) -> io::Result<()> {
        if length.saturating_sub(self.file.length()?) > self.disk.free() {
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl DiskFile for FaultyFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if let Some(hook) = self.disk.append_hook.get().filter(|_| self.is_segment) {
            hook(bytes)?;
        }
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

impl Drop for FaultyFile {
    fn drop(&mut self) {
        self.disk.open_files.fetch_sub(1, Ordering::SeqCst);
    }
}
