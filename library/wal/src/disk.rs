//! The few disk operations that the log needs, as traits. A simulator implements them with a disk that loses, tears and
//! damages data.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustix::io::Errno;

/// A disk. It gets paths exactly as the caller built them.
///
/// Nothing is durable before it is flushed: [`DiskFile::sync_data`] flushes a file's bytes, [`Disk::sync_dir`] the
/// names in a directory.
pub trait Disk: Send + Sync + 'static {
    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if there is none, and any other error of the operating system.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Creates an empty file. Truncates the file if it exists.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames a file within its directory. Replaces an existing file of that name.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file's name. Whoever has the file open can still use it.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if there is none, and any other error of the operating system.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Returns the names of the files and directories in `dir`, in rising order.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if there is no such directory, and any other error of the operating system.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Makes the names in `dir` durable.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Creates `dir` and its missing parents, durably. An existing directory is left as it is.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;

    /// Takes the exclusive lock at `path`. The lock lasts until the returned value is dropped or the process ends.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if somebody else holds it, and any other error of the operating system.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>>;

    /// Returns the free space of the disk that has `dir`, in bytes, or `None` if that is unknown.
    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        let _ = dir;
        None
    }
}

/// An open file.
pub trait DiskFile: Send + Sync {
    /// Writes all of `bytes` at `offset`, in a single write if the operating system accepts it whole.
    ///
    /// # Errors
    /// Any error of the operating system. It is then unknown how much was written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Fills `buffer` from `offset` on. Returns the number of bytes read, which is smaller than the buffer only at the
    /// end of the file.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Makes the file's length and everything written so far durable (`fdatasync`).
    ///
    /// # Errors
    /// Any error of the operating system. What was written since the last flush can't be trusted after that (rule 2).
    fn sync_data(&self) -> io::Result<()>;

    /// Reserves space for `bytes` bytes and makes the file that long. Bytes that were never written read as zeros.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`] if there is no room; [`io::ErrorKind::Unsupported`] if the file system can't.
    fn reserve(&self, bytes: u64) -> io::Result<()>;

    /// Returns the length in bytes.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn length(&self) -> io::Result<u64>;

    /// Returns whether `path` refers to this file, rather than to nothing or to a copy.
    ///
    /// # Errors
    /// Any error of the operating system, except that `path` does not exist.
    fn is_at(&self, path: &Path) -> io::Result<bool>;
}

/// A held lock. Dropping it releases the lock.
pub trait DiskLock: Send + Sync {}

/// Returns whether `error` means that the disk is full, or this user's quota.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Returns whether `error` means that this process, or the machine, has too many open files. The operation then did
/// nothing.
pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::MFILE | Errno::NFILE))
}

/// Replaces the file `name` in `dir` as a whole: temporary name, flush, rename, directory flush (P49).
pub(crate) fn replace(disk: &dyn Disk, dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    let file = disk.create(&temporary)?;
    file.write_at(bytes, 0)?;
    file.sync_data()?;
    disk.rename(&temporary, &dir.join(name))?;
    disk.sync_dir(dir)
}

/// Reads a small file. Reads only `limit` bytes of a longer one, so that a damaged file can't fill the memory.
pub(crate) fn read_small(disk: &dyn Disk, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    let file = disk.open(path)?;
    let length = file.length()?.min(limit as u64);
    let mut bytes = vec![0; length as usize];
    let filled = file.read_at(&mut bytes, 0)?;
    bytes.truncate(filled);
    Ok(bytes)
}
