//! The real disk, with a callback that counts or delays its syncs.

use std::io;
use std::path::Path;
use std::sync::Arc;

use littleraft::disk::{Disk, DiskFile, DiskLock, RealDisk};

/// The real disk, which calls a function before each sync of a file or a directory.
pub struct ObservedDisk {
    before_sync: Arc<dyn Fn() + Send + Sync>,
}

struct ObservedFile {
    file: Arc<dyn DiskFile>,
    before_sync: Arc<dyn Fn() + Send + Sync>,
}

impl ObservedDisk {
    /// Creates a disk with this function.
    pub fn new(before_sync: impl Fn() + Send + Sync + 'static) -> Self {
        Self { before_sync: Arc::new(before_sync) }
    }

    fn wrap(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(ObservedFile { file, before_sync: self.before_sync.clone() })
    }
}

impl Disk for ObservedDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        RealDisk.open(path).map(|file| self.wrap(file))
    }
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        RealDisk.create(path).map(|file| self.wrap(file))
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
        (self.before_sync)();
        RealDisk.sync_dir(dir)
    }
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.create_dir(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        RealDisk.lock(path)
    }
    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        RealDisk.free_bytes(dir)
    }
    fn device(&self, path: &Path) -> io::Result<Option<u64>> {
        RealDisk.device(path)
    }
    fn read_file(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        RealDisk.read_file(path, limit)
    }
    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.remove_dir(dir)
    }
}

impl DiskFile for ObservedFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_at(bytes, offset)
    }
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }
    fn sync_data(&self) -> io::Result<()> {
        (self.before_sync)();
        self.file.sync_data()
    }
    fn reserve(&self, bytes: u64) -> io::Result<()> {
        self.file.reserve(bytes)
    }
    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }
    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.file.is_at(path)
    }
}
