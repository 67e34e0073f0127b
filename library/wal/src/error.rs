//! The errors of this crate. Each text names the file and tells the operator what to do.

use std::io;
use std::path::{Path, PathBuf};

use little_raft_core::ReplicaId;

/// A place in a file whose bytes are not those that were flushed (rule 3).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} is damaged at byte {offset}: {what}",
    file.display()
)]
pub struct Damage {
    /// The file.
    pub file: PathBuf,
    /// The offset of the damage, in bytes.
    pub offset: u64,
    /// The description of the damage.
    pub what: String,
}

impl Damage {
    pub(crate) fn new(file: impl Into<PathBuf>, offset: u64, what: impl Into<String>) -> Self {
        Self {
            file: file.into(),
            offset,
            what: what.into(),
        }
    }
}

/// The reason why a log can't be opened. The directory still holds everything that a later start needs.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Another running process has the directory open.
    #[error(
        "data directory {} is in use by another running process; stop that one first",
        dir.display()
    )]
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// This user has no permission to write there.
    #[error("{} can't be written by this user ({source}); correct its owner or permissions", path.display())]
    Unwritable {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Another version of the program wrote the file, in another format.
    #[error(
        "{} has format version {found}, and this program reads version {known}; start the program that wrote it",
        path.display()
    )]
    OtherFormat {
        /// The file.
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The version that this program reads.
        known: u32,
    },
    /// The directory belongs to another cluster.
    #[error(
        "data directory {} belongs to cluster {recorded:016x}, not to {given:016x}; check the cluster's token and \
         witnesses; only a new replica gets another directory", dir.display()
    )]
    OtherCluster {
        /// The directory.
        dir: PathBuf,
        /// The cluster that the directory belongs to.
        recorded: u64,
        /// The cluster that was asked for.
        given: u64,
    },
    /// The directory belongs to another replica.
    #[error(
        "data directory {} belongs to replica {recorded}, not to {given}; check the replica's name; only a \
         new replica gets another directory", dir.display()
    )]
    OtherReplica {
        /// The directory.
        dir: PathBuf,
        /// The replica that the directory belongs to.
        recorded: ReplicaId,
        /// The replica that was asked for.
        given: ReplicaId,
    },
    /// The directory's group began with other members.
    #[error(
        "data directory {} was bootstrapped by {recorded}, but {given} was given; give the initial members again (later changes \
         of members are in the log); only a new replica gets another directory", dir.display()
    )]
    OtherInitialMembers {
        /// The directory.
        dir: PathBuf,
        /// The initial members that the directory records, as `id=address` with commas.
        recorded: String,
        /// The initial members that were given.
        given: String,
    },
    /// The replica joined its group later, and was given initial members.
    #[error(
        "data directory {} belongs to a replica that has joined its group; start it as one that joins, not as an initial member",
        dir.display()
    )]
    Joined {
        /// The directory.
        dir: PathBuf,
    },
    /// Flushed bytes are missing or changed.
    #[error(transparent)]
    Damaged(#[from] Damage),
    /// The disk is too full to start.
    #[error("no space left to write {} ({source}); make room and start again", path.display())]
    NoSpace {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file could not be read or written.
    #[error("{} could not be read or written: {source}; {} and start again", path.display(), remedy(source))]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

fn remedy(refused: &io::Error) -> &'static str {
    match crate::disk::is_out_of_files(refused) {
        true => "raise the limit on open files (`ulimit -n`)",
        false => "check the disk",
    }
}

impl OpenError {
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        let path = path.to_path_buf();
        match source.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                Self::Unwritable { path, source }
            }
            _ if crate::disk::is_full(&source) => Self::NoSpace { path, source },
            _ => Self::Io { path, source },
        }
    }
}

/// Returns `None` for a file that was read successfully but cannot be parsed. Other errors prove
/// nothing about the file's content, so they remain errors.
pub(crate) fn unless_corrupt<T>(result: Result<T, OpenError>) -> Result<Option<T>, OpenError> {
    match result {
        Err(OpenError::Damaged(_) | OpenError::OtherFormat { .. }) => Ok(None),
        other => other.map(Some),
    }
}

/// The reason why nothing was appended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The disk is full, or too many files are open. Nothing was written, and the same call may be made again later.
    #[error(
        "no space left in {} for {bytes} bytes of log, or too many files are open; nothing was written, make room",
        dir.display()
    )]
    NoSpace {
        /// The directory.
        dir: PathBuf,
        /// The number of bytes to be written.
        bytes: u64,
    },
    /// The writes exceed the size limit of one append. Nothing was written.
    #[error(
        "{bytes} bytes are more than one append may hold ({limit}); nothing was written, append less at once"
    )]
    TooLarge {
        /// The size of the writes, in bytes.
        bytes: u64,
        /// The limit, in bytes.
        limit: u64,
    },
    /// An entry's payload does not match its checksum. Nothing was written.
    #[error(
        "entry {index} does not match its checksum; nothing was written: this machine's memory, or \
         the program that proposed it, is at fault"
    )]
    BadEntry {
        /// The entry's index.
        index: u64,
    },
    /// A write or flush failed. The log is closed for good: after a failed flush it is unknown what the disk holds, so
    /// the flush is never tried again (rule 2). Open the log anew.
    #[error("writing {} failed: {source}; this replica must stop, check the disk and start it again", file.display())]
    Failed {
        /// The file.
        file: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The log is closed because an earlier write or flush failed.
    #[error("the log was closed by an earlier failure: {reason}")]
    Closed {
        /// The earlier failure.
        reason: String,
    },
}

/// The reason why entries could not be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The entries lie below the log's beginning. Only a snapshot covers them.
    #[error("entry {first} is covered by the snapshot at {base}; send that instead")]
    Compacted {
        /// The first index that was asked for.
        first: u64,
        /// The index of the log's base.
        base: u64,
    },
    /// The bytes on the disk are not those that were flushed.
    #[error(transparent)]
    Damaged(#[from] Damage),
    /// The file could not be read.
    #[error("{} could not be read: {source}; check the disk", file.display())]
    Io {
        /// The file.
        file: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl ReadError {
    pub(crate) fn io(file: &Path, source: io::Error) -> Self {
        let file = file.to_path_buf();
        Self::Io { file, source }
    }
}
