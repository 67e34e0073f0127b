//! The in-memory implementation of `Disk`.

mod file;
#[cfg(test)]
mod tests;
mod tree;

use std::io::{self, ErrorKind};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use self::file::{FileLock, OpenFile, SharedFile};
use self::tree::Tree;
use crate::disk::{Disk, DiskFile, DiskLock};

/// A file system in memory, for tests and examples.
///
/// Clones share their files, so a replica can be restarted on a clone. **Nothing is durable:** all
/// data, including votes and acknowledged writes, is lost when the last clone is dropped.
///
/// Relative paths are resolved against the working directory of the process. Preallocated space at
/// the end of a file uses no memory until it is written.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    tree: Arc<Mutex<Tree>>,
}

littleraft_core::impl_debug!(MemoryDisk);

// Like a real disk, it can be used after a panic, although its locks are not poisoned.
impl UnwindSafe for MemoryDisk {}
impl RefUnwindSafe for MemoryDisk {}

impl MemoryDisk {
    /// Creates a file system that contains only the root directory.
    pub fn new() -> Self {
        Self::default()
    }

    fn handle(&self, file: SharedFile) -> Arc<dyn DiskFile> {
        let disk = self.clone();
        Arc::new(OpenFile { disk, file })
    }
}

impl Disk for MemoryDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.handle(self.tree.lock().file(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.tree.lock().open_or_create(path)?;
        file.truncate();
        Ok(self.handle(file))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.tree.lock().rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut tree = self.tree.lock();
        tree.file(path)?;
        tree.remove(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.tree.lock().list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.tree.lock().check_dir(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.tree.lock().create_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        let file = self.tree.lock().open_or_create(path)?;
        Ok(Box::new(FileLock::acquire(file)?))
    }

    fn device(&self, path: &Path) -> io::Result<Option<u64>> {
        Ok(self.tree.lock().exists(path).then_some(0))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let mut tree = self.tree.lock();
        match tree.check_dir(dir) {
            Ok(()) => tree.remove(dir),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }
}
