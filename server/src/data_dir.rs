//! The layout of a data directory. The library's log is in the directory itself, next to either
//! `state/store.redb` (full member) or a marker file (witness).

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use littleraft::disk::{Disk, RealDisk};
use rustix::io::Errno;

const STORE_FILE: &str = "store.redb";
const WITNESS_MARKER: &str = "This directory is a witness's: little-raft serve --witness\n";

/// An error that makes a data directory unusable.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DirError {
    /// The directory belongs to a witness.
    #[error(
        "{} belongs to a witness; start it with --witness, or, to make it a full member, remove \
         the member and add it again with a new data directory", .0.display()
    )]
    IsWitness(PathBuf),
    /// The directory belongs to a full member.
    #[error(
        "{} belongs to a full member; start it without --witness, or, to make it a witness, \
         remove the member and add it again with a new data directory", .0.display()
    )]
    HasData(PathBuf),
    /// The directory contains etcd data.
    #[error(
        "{} contains etcd data, which this server cannot read; use another --data-dir, and \
         migrate with `etcdctl snapshot save` and `little-raft snapshot restore`", .0.display()
    )]
    EtcdData(PathBuf),
    /// The directory cannot be accessed.
    #[error("cannot use the data directory {}: {source}; {}", path.display(), remedy(source))]
    Io {
        /// The path.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// Returns a hint for resolving an I/O error, worded like the hints of the write-ahead log.
pub(crate) fn remedy(error: &io::Error) -> &'static str {
    if let Some(Errno::NOLCK | Errno::NOSYS | Errno::NOTSUP) = Errno::from_io_error(error) {
        return "the file system lacks a required feature, such as file locks; put --data-dir on \
             a local disk";
    }
    if is_out_of_files(error) {
        return "raise the limit on open files (`ulimit -n`)";
    }
    match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            "check its owner and permissions"
        }
        ErrorKind::Unsupported => "put --data-dir on a local disk",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free up disk space and restart",
        _ => "check the disk",
    }
}

/// Returns whether the process or the system has run out of file descriptors.
pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    let error = Errno::from_io_error(error);
    matches!(error, Some(Errno::MFILE | Errno::NFILE))
}

/// Returns the directory of the store, which a repair moves aside.
pub(crate) fn state_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("state")
}

/// Returns the path of the store file.
pub(crate) fn store_file(data_dir: &Path) -> PathBuf {
    state_dir(data_dir).join(STORE_FILE)
}

/// Returns whether the directory contains a log, or `false` on an I/O error.
pub(crate) fn has_log(data_dir: &Path) -> bool {
    data_dir.join("manifest").exists()
}

/// Returns the path of the key that signs this member's simple tokens.
pub(crate) fn token_key_file(data_dir: &Path) -> PathBuf {
    data_dir.join("token.key")
}

/// Rejects a data directory of etcd. Without this check, the server would ignore that data, and
/// bootstrap an empty cluster.
pub(crate) fn check_layout(data_dir: &Path) -> Result<(), DirError> {
    if data_dir.join("member").exists() && !has_log(data_dir) {
        Err(DirError::EtcdData(data_dir.into()))
    } else {
        Ok(())
    }
}

/// Creates the data directory, or checks that an existing directory belongs to the same kind of
/// member (full or witness). The library performs the same check, but too late to prevent a store
/// file from being created.
pub(crate) fn claim(data_dir: &Path, is_witness: bool) -> Result<(), DirError> {
    let failed = |source| DirError::Io { path: data_dir.into(), source };
    check_layout(data_dir)?;
    create_dir(data_dir).map_err(failed)?;
    let marker = data_dir.join("witness");
    let has_marker = marker.try_exists().map_err(failed)?;
    match is_witness {
        true if store_file(data_dir).try_exists().map_err(failed)? => {
            Err(DirError::HasData(data_dir.into()))
        }
        true if has_marker => Ok(()),
        true => write(&marker, WITNESS_MARKER).map_err(failed),
        false if has_marker => Err(DirError::IsWitness(data_dir.into())),
        false => create_dir(&state_dir(data_dir)).map_err(failed),
    }
}

/// Durably creates a directory and its missing parents. As in etcd, only the owner has access.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    RealDisk.create_dir(dir)
}

/// Creates a private directory in the staging area of a restore, which syncs it. Missing parents
/// are not created, because a signal handler may just have removed them.
pub(crate) fn create_staged_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(dir)
}

/// Returns options that open a file or create it with owner-only permissions. The permissions
/// matter because the parent directory may be accessible to other users.
pub(crate) fn private_options() -> OpenOptions {
    let mut options = File::options();
    options.read(true).write(true).create(true).mode(0o600);
    options
}

/// Creates an empty file with owner-only permissions. An existing file is removed first, because it
/// may be readable by other users.
pub(crate) fn create_private_file(path: &Path) -> io::Result<File> {
    remove_if_exists(path)?;
    private_options().create_new(true).open(path)
}

pub(crate) fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Writes and syncs a small file with owner-only permissions, creating its directory if necessary.
pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    path.parent().map_or(Ok(()), create_dir)?;
    let mut file = create_private_file(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Durably renames a file or directory whose contents are already synced.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent_dir(to)
}

/// Syncs the parent directory of `path`. The process that created the file may have been killed
/// before it synced the directory.
pub(crate) fn sync_parent_dir(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn data_dir_is_owner_only() {
        let parent = tempfile::tempdir().expect("temp dir should be writable");
        let dir = parent.path().join("data");
        create_dir(&dir).expect("temp dir should be writable");
        let mode = fs::metadata(&dir).map(|metadata| metadata.permissions().mode() & 0o777);
        assert_eq!(mode.ok(), Some(0o700));
    }

    #[test]
    fn parent_that_is_a_file_is_reported() {
        let error = create_dir(Path::new("/dev/null/data")).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotADirectory);
    }
}
