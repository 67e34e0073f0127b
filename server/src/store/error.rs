//! Store errors. Request errors are worded as in etcd, because clients match on their codes and
//! messages.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft::raw::LogId;

use super::permissions::AuthRejection;
use crate::data_dir;

/// The reason why a request was rejected. A rejected request has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// The key is empty.
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    /// A put preserves the value or lease of a key that does not exist, or a transaction contains
    /// an empty operation.
    #[error("etcdserver: key not found")]
    KeyNotFound,
    /// The request sets both `ignore_value` and a value.
    #[error("etcdserver: value is provided")]
    ValueProvided,
    /// The request sets both `ignore_lease` and a lease.
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    /// The lease doesn't exist.
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    /// A lease with this ID already exists.
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    /// The TTL exceeds the maximum.
    #[error("etcdserver: too large lease TTL")]
    TtlTooLarge,
    /// The transaction has more operations than allowed.
    #[error("etcdserver: too many operations in txn request")]
    TooManyOps,
    /// The transaction could write a key twice.
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    /// The sort order or target is unknown.
    #[error("etcdserver: invalid sort option")]
    InvalidSortOption,
    /// A streaming range does not support this sort order.
    #[error("RangeStream does not support custom sort orders")]
    StreamOrder,
    /// A streaming range does not support filters.
    #[error("RangeStream does not support revision filters")]
    StreamFilter,
    /// The command exceeds the request size limit.
    #[error("etcdserver: request is too large")]
    TooLarge,
    /// The request exceeds the limit on visited keys or read bytes.
    #[error("etcdserver: request reads too many keys or bytes")]
    ReadsTooMuch,
    /// The requested revision has been compacted.
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    /// The requested revision is in the future.
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    /// The storage quota is exhausted.
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    /// An authentication, authorization or user management error.
    #[error(transparent)]
    Auth(#[from] AuthRejection),
    /// The store has failed. Its [`StoreError`] gives the cause.
    #[error("etcdserver: corrupt cluster")]
    Corrupt,
}

impl From<StoreError> for Rejection {
    fn from(_: StoreError) -> Self {
        Self::Corrupt
    }
}

/// A fatal store error.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// Another process has the store open.
    #[error("the store {path} is in use by another process; stop that process first")]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// The file is corrupt.
    #[error(
        "the store {path} is corrupt: {reason}; if the other members form a majority, \
         self-healing repairs the store, or you can remove this member, move its data directory \
         aside and add the member again; otherwise, keep all data directories and recover the \
         cluster or restore a backup (`recover --salvage` keeps the intact records)"
    )]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// A description of the corruption.
        reason: String,
    },
    /// The file was written by a newer version.
    #[error(
        "the store {path} has format {found}, but this version supports formats up to {known}; \
         upgrade to a newer version"
    )]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The latest format version that is supported.
        known: u32,
    },
    /// A record has a valid checksum, but cannot be decoded.
    #[error(
        "the store {path} is intact but cannot be decoded ({reason}); use the binary that wrote it"
    )]
    UnknownFormat {
        /// The file.
        path: PathBuf,
        /// The reason why the record cannot be decoded.
        reason: String,
    },
    /// The log contains an unknown command, possibly proposed by a newer version of the server.
    /// Skipping the command would make this replica diverge from the other replicas.
    #[error(
        "log entry {position} contains an unknown command ({reason}); upgrade to a newer version"
    )]
    UnknownCommand {
        /// The position of the entry.
        position: LogId,
        /// The reason why the command cannot be decoded.
        reason: String,
    },
    /// An I/O operation failed.
    #[error("cannot {action} the store {path}: {source}; {}", remedy(source))]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying redb error.
        source: Arc<redb::Error>,
    },
}

fn remedy(error: &redb::Error) -> &'static str {
    match error {
        redb::Error::Io(error) => data_dir::remedy(error),
        _ => "check the disk",
    }
}

/// An error from defragmenting the file. The store continues with the existing file.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DefragmentError {
    /// There is not enough disk space for the new file.
    #[error("not enough disk space to defragment the store; free up space and try again")]
    NoRoom,
    /// The new file cannot be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl StoreError {
    /// Describes the corruption without any hint, or returns `None` for other errors.
    pub fn corruption(&self) -> Option<String> {
        let Self::Corrupt { path, reason } = self else {
            return None;
        };
        Some(format!("the store {} is corrupt: {reason}", path.display()))
    }

    /// Converts a redb error for the store at `path`.
    pub(super) fn from_redb(path: &Path, action: &'static str, error: redb::Error) -> Self {
        let path = path.to_owned();
        let reason = match error {
            redb::Error::DatabaseAlreadyOpen => return Self::InUse { path },
            // redb reports a truncated file, or one that is not a database, as an I/O error of this
            // kind.
            redb::Error::Io(error) if is_content_error(&error) => error.to_string(),
            redb::Error::Corrupted(reason) => reason,
            // The tables are created together with the file and their types never change, so these
            // errors indicate corruption.
            redb::Error::TableDoesNotExist(_)
            | redb::Error::TableTypeMismatch { .. }
            | redb::Error::TableIsMultimap(_)
            | redb::Error::TypeDefinitionChanged { .. }
            | redb::Error::UpgradeRequired(_) => error.to_string(),
            // Unknown errors are not treated as corruption, because the member discards its store
            // when corruption is reported.
            error => {
                let source = Arc::new(error);
                return Self::Io { action, path, source };
            }
        };
        Self::Corrupt { path, reason: format!("invalid file contents ({reason})") }
    }
}

fn is_content_error(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, UnexpectedEof};
    matches!(error.kind(), InvalidData | UnexpectedEof)
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        match error.corruption() {
            Some(text) => Self::new(io::ErrorKind::InvalidData, text),
            None => Self::other(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_content_errors_are_corruption() {
        let is_corruption = |error| {
            let error = StoreError::from_redb(Path::new("store"), "read", error);
            matches!(error, StoreError::Corrupt { .. })
        };
        assert!(is_corruption(redb::Error::Corrupted("checksum".into())));
        assert!(is_corruption(redb::Error::TableDoesNotExist("keys".into())));
        assert!(!is_corruption(io::Error::from_raw_os_error(5).into()));
        assert!(!is_corruption(redb::Error::LockProtocolMismatch));
        assert!(!is_corruption(redb::Error::Unsupported));
        assert!(!is_corruption(redb::Error::ValueTooLarge(usize::MAX)));
    }
}
