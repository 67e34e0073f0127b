//! The files in a replica's directory. Only their owner can read them.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// The name of the database. SQLite's files beside it begin with this name, and get its mode.
const DATABASE: &str = "database.sqlite";
/// The file that says where a restart begins.
pub const POSITION: &str = "position";
/// The files of the state, in the order in which they are given up. A database without its position would be taken for a new one.
pub const STATE: [&str; 4] = [
    DATABASE,
    "database.sqlite-wal",
    "database.sqlite-shm",
    POSITION,
];
/// The beginning of the names of files with staged pages.
pub const STAGED: &str = "staged-";
/// The beginning of the names of files that are uploaded.
const UPLOAD: &str = "upload-";
const PRIVATE: u32 = 0o600;

/// Returns the path of the database.
pub fn database(directory: &Path) -> PathBuf {
    directory.join(DATABASE)
}

/// Creates the directory and an empty database if they are missing. Makes existing files private, and removes unfinished uploads.
///
/// # Errors
/// Those of the disk.
pub fn prepare(directory: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700).create(directory)?;
    // SQLite would create it for all to read.
    let mut new = File::options();
    new.write(true).create_new(true).mode(PRIVATE);
    match new.open(database(directory)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    for file in fs::read_dir(directory)? {
        let path = file?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let begins = |beginning: &&str| name.starts_with(*beginning);
        if begins(&UPLOAD) {
            fs::remove_file(&path)?;
        } else if [DATABASE, POSITION, STAGED].iter().any(begins) {
            fs::set_permissions(&path, Permissions::from_mode(PRIVATE))?;
        }
    }
    Ok(())
}

/// Creates a file, or empties it.
///
/// # Errors
/// Those of the disk.
pub fn create(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.create(true).truncate(true).read(true).write(true);
    options.mode(PRIVATE).open(path)
}

/// Creates a file for an upload. It is removed when it is dropped.
///
/// # Errors
/// Those of the disk.
pub fn create_upload(directory: &Path) -> io::Result<NamedTempFile> {
    NamedTempFile::with_prefix_in(UPLOAD, directory)
}

/// Writes a small file durably, as a whole or not at all.
///
/// # Errors
/// Those of the disk.
pub fn write_whole(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let new = directory.join(format!("{name}.new"));
    let mut file = create(&new)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(new, directory.join(name))?;
    File::open(directory)?.sync_all()
}
