//! The files in a replica's directory. They are readable only by the user who owns them.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// The subdirectory that holds the database files.
pub const DATABASES: &str = "databases";
/// The file that lists the databases and the log position at which a restart resumes.
pub const CATALOG: &str = "catalog";
/// The name prefix of files with staged pages.
pub const STAGED: &str = "staged-";
/// The name prefix of files that are being uploaded, copied or fetched.
const TEMP_PREFIX: &str = "upload-";

/// Returns the path of one of SQLite's auxiliary files for a database.
pub fn aux_path(database: &Path, suffix: &str) -> PathBuf {
    let mut path = database.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// Creates the directory if it is missing, and removes leftover temporary files.
///
/// # Errors
/// Returns an error if an I/O operation fails.
pub fn prepare(directory: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700);
    builder.create(directory.join(DATABASES))?;
    for path in files_with_prefix(directory, TEMP_PREFIX)? {
        fs::remove_file(path)?;
    }
    // A previous process may have been killed after renaming a file but before syncing the
    // directory.
    sync_dir(&directory.join(DATABASES))?;
    sync_dir(directory)
}

/// Returns the files in `dir` whose names have the given prefix.
///
/// # Errors
/// Returns an error if the directory cannot be read.
pub fn files_with_prefix(dir: &Path, prefix: &str) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for file in fs::read_dir(dir)? {
        let file = file?;
        if file.file_name().to_string_lossy().starts_with(prefix) {
            paths.push(file.path());
        }
    }
    Ok(paths)
}

/// Opens a file, creating it if it is missing.
///
/// # Errors
/// Returns an error if an I/O operation fails.
pub fn create(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.create(true).truncate(false).read(true).write(true);
    options.mode(0o600).open(path)
}

/// Creates a temporary file that is removed on drop, or at the next startup.
///
/// # Errors
/// Returns an error if an I/O operation fails.
pub fn create_temp_file(directory: &Path) -> io::Result<NamedTempFile> {
    NamedTempFile::with_prefix_in(TEMP_PREFIX, directory)
}

/// Writes a file atomically and durably.
///
/// # Errors
/// Returns an error if an I/O operation fails.
pub fn write_atomically(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let mut file = create_temp_file(directory)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(directory.join(name))?;
    sync_dir(directory)
}

/// Syncs a directory's entries.
///
/// # Errors
/// Returns an error if an I/O operation fails.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Returns the free disk space in bytes.
///
/// # Errors
/// Returns an error if the file system cannot be queried.
pub fn free_bytes(directory: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(directory)?;
    Ok(disk.f_bavail * disk.f_frsize)
}
