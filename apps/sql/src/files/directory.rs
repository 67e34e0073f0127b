//! The files in a replica's directory. Only their owner can read them.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use apps_group::REPLAY;
use tempfile::NamedTempFile;

/// The folder with the files of all databases.
pub const DATABASES: &str = "databases";
/// The file that says which databases there are, and where a restart begins.
pub const CATALOG: &str = "catalog";
/// The beginning of the names of files with staged pages.
pub const STAGED: &str = "staged-";
/// The beginning of the names of files that are uploaded, copied or fetched.
const UNFINISHED: &str = "upload-";

/// Returns the path of a file that SQLite keeps beside a database.
pub fn beside(database: &Path, suffix: &str) -> PathBuf {
    let mut path = database.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// Creates the directory if it is missing, and removes unfinished files and replays.
///
/// # Errors
/// Those of the disk.
pub fn prepare(directory: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700);
    builder.create(directory.join(DATABASES))?;
    for path in files_that_begin(directory, UNFINISHED)? {
        fs::remove_file(path)?;
    }
    for path in files_that_begin(directory, REPLAY)? {
        fs::remove_dir_all(path)?;
    }
    // A killed process may have renamed a file only in the system's memory.
    flush_names(&directory.join(DATABASES))?;
    flush_names(directory)
}

/// Returns the files of a folder whose names begin with this text.
///
/// # Errors
/// Those of the disk.
pub fn files_that_begin(folder: &Path, beginning: &str) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for file in fs::read_dir(folder)? {
        let file = file?;
        if file.file_name().to_string_lossy().starts_with(beginning) {
            paths.push(file.path());
        }
    }
    Ok(paths)
}

/// Opens a file, and creates it if it is missing.
///
/// # Errors
/// Those of the disk.
pub fn create(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.create(true).truncate(false).read(true).write(true);
    options.mode(0o600).open(path)
}

/// Creates a file that is removed when it is dropped, or at the next start.
///
/// # Errors
/// Those of the disk.
pub fn create_unfinished(directory: &Path) -> io::Result<NamedTempFile> {
    NamedTempFile::with_prefix_in(UNFINISHED, directory)
}

/// Writes a file durably, as a whole or not at all.
///
/// # Errors
/// Those of the disk.
pub fn write_whole(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let mut file = create_unfinished(directory)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(directory.join(name))?;
    flush_names(directory)
}

/// Flushes the names of a folder's files.
///
/// # Errors
/// Those of the disk.
pub fn flush_names(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Flushes all files on the file system of this folder.
///
/// # Errors
/// Those of the disk since the folder was opened. Only Linux tells them.
pub fn flush_file_system(folder: &File) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::fs::syncfs(folder)?;
    #[cfg(not(target_os = "linux"))]
    rustix::fs::sync();
    folder.sync_all()
}

/// Returns the free room on the disk, in bytes.
///
/// # Errors
/// Those of the disk.
pub fn free_bytes(directory: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(directory)?;
    Ok(disk.f_bavail * disk.f_frsize)
}
