//! The contents of a data directory: the log, and beside it the store of a full replica or the mark of a witness.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use little_raft::cluster::ReplicaId;
use little_raft::internals::WalStorage;
use little_raft::storage::{Identity, Storage};
use rustix::io::Errno;

const MARK: &str = "This directory is a witness's: little-raft serve --witness\n";

/// The error of a data directory that can't be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DirError {
    /// The directory belongs to a witness.
    #[error(
        "{} is a witness's, without data: start it with --witness; to make it a full replica, remove the member, and \
         add it anew with another directory", .0.display()
    )]
    IsWitness(PathBuf),
    /// The directory belongs to a full replica.
    #[error(
        "{} is a full replica's, with data: start it without --witness; to make it a witness, remove the member, and \
         add it anew with another directory", .0.display()
    )]
    HasData(PathBuf),
    /// etcd's data is there.
    #[error(
        "{} holds data of etcd, which this program can't read: name another --data-dir, and copy the keys with \
         `etcdctl make-mirror`", .0.display()
    )]
    OfEtcd(PathBuf),
    /// The operating system refuses access.
    #[error("can't use the data directory {}: {source}; {}", path.display(), remedy(source))]
    Io {
        /// The path.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

/// Returns advice for a file or directory that the system refuses, in the same words as the log.
pub(crate) fn remedy(refused: &io::Error) -> &'static str {
    if let Some(Errno::NOLCK | Errno::NOSYS | Errno::NOTSUP) = Errno::from_io_error(refused) {
        return "its file system lacks something that is needed, such as locks; put --data-dir on a local disk";
    }
    if is_out_of_files(refused) {
        return "raise the limit on open files (`ulimit -n`)";
    }
    match refused.kind() {
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            "correct its owner or permissions"
        }
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "make room and start again",
        _ => "check the disk",
    }
}

/// Returns whether this process, or the machine, has too many open files.
pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    let error = Errno::from_io_error(error);
    matches!(error, Some(Errno::MFILE | Errno::NFILE))
}

/// Returns the directory of a replica's log.
pub fn log_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("raft")
}

/// Returns the identity of the replica that has started in this directory before. An unreadable one counts as none;
/// opening the log later reports the error.
pub(crate) fn recorded(data_dir: &Path) -> Option<Identity> {
    let identity = WalStorage::new(log_dir(data_dir)).identity();
    identity.ok().flatten()
}

/// Returns the file of a replica's store.
pub(crate) fn store_file(data_dir: &Path) -> PathBuf {
    data_dir.join("store.redb")
}

/// Returns the file with the key that signs this member's simple tokens.
pub(crate) fn token_key_file(data_dir: &Path) -> PathBuf {
    data_dir.join("token.key")
}

/// Returns the file with the names of members: on each line an id, a space and a name.
fn names_file(data_dir: &Path) -> PathBuf {
    data_dir.join("names")
}

/// Notes the names of members for `play`. It can't read them from the store, which a running server has locked.
pub(crate) fn note_names<'a>(
    data_dir: &Path,
    names: impl Iterator<Item = (ReplicaId, &'a str)>,
) -> io::Result<()> {
    let noted = self::names(data_dir);
    let mut all = noted.clone();
    let names = names.filter(|(_, name)| !name.is_empty());
    all.extend(names.map(|(id, name)| (id.to_string(), name.to_owned())));
    if all == noted {
        return Ok(());
    }
    let lines = all.iter().map(|(id, name)| format!("{id} {name}\n"));
    create(&names_file(data_dir))?.write_all(lines.collect::<String>().as_bytes())
}

/// Returns the noted names by id. A missing or unreadable file has none.
pub(crate) fn names(data_dir: &Path) -> BTreeMap<String, String> {
    let text = fs::read_to_string(names_file(data_dir)).unwrap_or_default();
    let pairs = text.lines().filter_map(|line| line.split_once(' '));
    let pairs = pairs.filter(|(id, name)| !id.is_empty() && !name.is_empty());
    pairs.map(|(id, name)| (id.into(), name.into())).collect()
}

/// Creates the directory, or checks that it belongs to the same kind of member. The log can check that too, but only
/// once it has a member list, and by then there would be a store.
pub(crate) fn claim(data_dir: &Path, is_witness: bool) -> Result<(), DirError> {
    let failed = |source| DirError::Io {
        path: data_dir.into(),
        source,
    };
    // Without this, the server would begin an empty cluster in place of a full one.
    if data_dir.join("member").exists() && !log_dir(data_dir).exists() {
        return Err(DirError::OfEtcd(data_dir.into()));
    }
    make(data_dir).map_err(failed)?;
    let mark = data_dir.join("witness");
    match is_witness {
        true if store_file(data_dir).exists() => Err(DirError::HasData(data_dir.into())),
        true if mark.exists() => Ok(()),
        true => write(&mark, MARK).map_err(failed),
        false if mark.exists() => Err(DirError::IsWitness(data_dir.into())),
        false => Ok(()),
    }
}

/// Creates a directory that only its owner can use, as etcd does.
pub(crate) fn make(dir: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir)
}

/// Returns the options that open a file, or create it for its owner alone. Its directory may be open to others.
pub(crate) fn private() -> OpenOptions {
    let mut options = File::options();
    options.read(true).write(true).create(true).mode(0o600);
    options
}

/// Creates an empty file for its owner alone. A file with this name is removed first: others may have the right to read that one.
pub(crate) fn create(path: &Path) -> io::Result<File> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => private().create_new(true).open(path),
    }
}

/// Writes a small file for its owner alone, and flushes it. A missing directory is created.
pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    path.parent().map_or(Ok(()), make)?;
    let mut file = create(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Renames a file or directory whose content is flushed, so that the new name survives a crash too.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    keep_name(to)
}

/// Makes the name of a file durable. The process that gave this name may have been killed before it did so.
pub(crate) fn keep_name(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn nobody_else_reads_the_data() {
        let name = format!("little-raft-private-{}", std::process::id());
        let dir = std::env::temp_dir().join(name);
        make(&dir).expect("the temporary folder is writable");
        let mode = fs::metadata(&dir).map(|metadata| metadata.permissions().mode() & 0o777);
        let _ = fs::remove_dir(&dir);
        assert_eq!(mode.ok(), Some(0o700));
    }
}
