//! Traits for the file system operations that the log needs. The simulator implements them with a
//! disk that loses, tears and corrupts data.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::platform::{OUT_OF_FILES, UNSUPPORTED};

/// A file system. Paths are not normalized, so a file may be named by both a relative and an
/// absolute path.
///
/// Nothing is durable until it is synced: [`DiskFile::sync_data`] syncs a file's contents, and
/// [`Disk::sync_dir`] syncs a directory's entries.
///
/// A wrapper around another disk should also forward [`free_bytes`](Self::free_bytes),
/// [`device`](Self::device) and [`remove_dir`](Self::remove_dir), whose defaults cannot detect low
/// space or mount points, and leave empty directories in place.
pub trait Disk: Send + Sync + 'static {
    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    ///
    /// Returns [`io::ErrorKind::NotFound`] if the file does not exist, or any other I/O error.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Creates an empty file, truncating it if it exists.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames a file or a directory, replacing any existing file with the new name. A rename
    /// across directories is durable once both are synced.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Unlinks a file. Open handles remain usable.
    ///
    /// # Errors
    ///
    /// Returns [`io::ErrorKind::NotFound`] if the file does not exist, or any other I/O error.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Returns the sorted names of the files and directories in `dir`.
    ///
    /// # Errors
    ///
    /// Returns [`io::ErrorKind::NotFound`] if the directory does not exist, or any other I/O error.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Makes the entries of `dir` durable.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Durably creates `dir` and its missing parents. An existing directory is left unchanged.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;

    /// Acquires an exclusive lock on `path`, which is held until the returned value is dropped or
    /// the process exits.
    ///
    /// # Errors
    ///
    /// Returns [`io::ErrorKind::WouldBlock`] if the lock is already held, or any other I/O error.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>>;

    /// Returns the free space in bytes on the file system that contains `dir`, or `None` if it is
    /// unknown.
    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        let _ = dir;
        None
    }

    /// Returns the id of the file system that contains the file or directory at `path`, or `None`
    /// if it does not exist. The default implementation does not find an empty directory.
    ///
    /// # Errors
    ///
    /// Returns any other I/O error.
    fn device(&self, path: &Path) -> io::Result<Option<u64>> {
        let has_entries = if_found(self.list(path))?.is_some_and(|names| !names.is_empty());
        let exists = has_entries || if_found(self.open(path))?.is_some();
        Ok(exists.then_some(0))
    }

    /// Reads at most `limit` bytes of a file, which does not have to be writable.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn read_file(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        let file = self.open(path)?;
        let mut bytes = vec![0; file.length()?.min(limit as u64) as usize];
        let filled = file.read_at(&mut bytes, 0)?;
        bytes.truncate(filled);
        Ok(bytes)
    }

    /// Replaces the contents of a file atomically and durably.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn replace_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(".tmp");
        let file = self.create(temporary.as_ref())?;
        file.write_at(bytes, 0)?;
        file.sync_data()?;
        self.rename(temporary.as_ref(), path)?;
        path.parent().map_or(Ok(()), |dir| self.sync_dir(dir))
    }

    /// Removes a directory and its contents, if it exists.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let names = match self.list(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            names => names?,
        };
        for path in names.iter().map(|name| dir.join(name)) {
            match self.open(&path) {
                Ok(_) => self.remove(&path)?,
                Err(_) => self.remove_dir(&path)?,
            }
        }
        self.sync_dir(dir)
    }
}

/// An open file.
pub trait DiskFile: Send + Sync {
    /// Writes all of `bytes` at `offset`, with a single system call if possible.
    ///
    /// # Errors
    ///
    /// Returns any I/O error, after which it is unknown how much was written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Fills `buffer` starting at `offset`. Returns the number of bytes read, which is less than
    /// the buffer's length only at the end of the file.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Makes the file's length and contents durable (`fdatasync`).
    ///
    /// # Errors
    ///
    /// Returns any I/O error, after which the data written since the last sync cannot be trusted.
    fn sync_data(&self) -> io::Result<()>;

    /// Preallocates the file and extends it to `bytes` bytes. Unwritten bytes read as zeros.
    ///
    /// # Errors
    ///
    /// Returns [`io::ErrorKind::StorageFull`] if the disk is full, and
    /// [`io::ErrorKind::Unsupported`] if the file system cannot preallocate.
    fn reserve(&self, bytes: u64) -> io::Result<()>;

    /// Returns the length in bytes.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn length(&self) -> io::Result<u64>;

    /// Returns whether `path` still refers to this file. Returns `false` if the path does not exist
    /// or refers to a different file, such as a copy.
    ///
    /// # Errors
    ///
    /// Returns any I/O error other than a missing `path`.
    fn is_at(&self, path: &Path) -> io::Result<bool>;
}

/// A held lock. Dropping it releases the lock.
pub trait DiskLock: Send + Sync {}

/// Returns whether `error` means that the disk is full or the user's quota is exceeded.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns whether `error` means that the process or the system has too many open files, in which
/// case the operation had no effect.
pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| OUT_OF_FILES.contains(&code))
}

/// Returns whether `error` means that the file system lacks the operation, which some report with
/// `EINVAL`.
pub(crate) fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::InvalidInput)
        || error.raw_os_error().is_some_and(|code| UNSUPPORTED.contains(&code))
}

/// Returns `None` if a lookup failed because the path names nothing of the expected type.
pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    use io::ErrorKind::{InvalidFilename, IsADirectory, NotADirectory, NotFound};

    result.map(Some).or_else(|error| match error.kind() {
        NotFound | NotADirectory | IsADirectory | InvalidFilename => Ok(None),
        _ => Err(error),
    })
}
