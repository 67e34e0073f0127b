//! Errors of the store, in etcd's words: clients match their codes and texts.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use little_raft::raw::Position;

use super::rights::AuthRefusal;
use crate::data_dir;

/// The error of a refused request, which has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The key is missing.
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    /// A put keeps the value or lease of a key that doesn't exist, or an operation of a transaction is empty.
    #[error("etcdserver: key not found")]
    KeyNotFound,
    /// The request has `ignore_value`, and also a value.
    #[error("etcdserver: value is provided")]
    ValueProvided,
    /// The request has `ignore_lease`, and also a lease.
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    /// The lease doesn't exist.
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    /// There is a lease with this id.
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    /// The time to live is longer than allowed.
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
    /// A range in pieces comes only in the order of keys.
    #[error("RangeStream does not support custom sort orders")]
    StreamOrder,
    /// A range in pieces can't be filtered.
    #[error("RangeStream does not support revision filters")]
    StreamFilter,
    /// The command is larger than the log allows.
    #[error("etcdserver: request is too large")]
    TooLarge,
    /// The request visits more keys, or reads more bytes, than a transaction may.
    #[error("etcdserver: request reads too many keys or bytes")]
    ReadsTooMuch,
    /// The revision to read or compact is compacted already.
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    /// The revision to read or compact is in the future.
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    /// The quota is used up.
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    /// It is about users and roles, or the caller has no right to it.
    #[error(transparent)]
    Auth(#[from] AuthRefusal),
    /// The store has failed; its [`StoreError`] says why.
    #[error("etcdserver: corrupt cluster")]
    Corrupt,
}

impl From<StoreError> for Refusal {
    fn from(_: StoreError) -> Self {
        Self::Corrupt
    }
}

/// The error after which a store can't continue.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// Another process uses the store.
    #[error("the store {path} is in use by another process; stop that one first")]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// The content of the file is not what was written.
    #[error(
        "the store {path} is damaged: {what}; while a majority of the others is up, it heals by itself, or else remove this member \
         from its cluster, move its data directory aside and add it anew; otherwise keep all \
         directories, and recover the cluster or restore a backup"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The damage.
        what: String,
    },
    /// The file was written by a newer version.
    #[error(
        "the store {path} has format {found}, and this version reads up to {known}; start a newer version"
    )]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// The format found.
        found: u32,
        /// The newest format that this version knows.
        known: u32,
    },
    /// The log has a command that this version doesn't know. A newer leader may have proposed it. Without it this
    /// replica would diverge.
    #[error(
        "the log's entry {position} holds no command that this version knows; start a newer version"
    )]
    UnknownCommand {
        /// The position of the entry.
        position: Position,
    },
    /// The disk or the operating system refused.
    #[error("can't {action} the store {path}: {source}; {}", remedy(source))]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of redb.
        source: Arc<redb::Error>,
    },
}

fn remedy(refused: &redb::Error) -> &'static str {
    match refused {
        redb::Error::Io(refused) => data_dir::remedy(refused),
        _ => "check the disk",
    }
}

/// The error of a file that can't be made smaller. The store goes on with the file as it is.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ShrinkError {
    /// The disk has too little space for the new file.
    #[error(
        "the disk has too little space for a smaller copy of the store's file; make room and try again"
    )]
    NoRoom,
    /// The new file can't be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl StoreError {
    /// Describes the corruption, without advice, if this error is about corruption.
    pub fn corruption(&self) -> Option<String> {
        let Self::Damaged { path, what } = self else {
            return None;
        };
        Some(format!("the store {} is damaged: {what}", path.display()))
    }

    /// Converts redb's `error` about the store in `path`.
    pub(super) fn of(path: &Path, action: &'static str, error: redb::Error) -> Self {
        let path = path.to_owned();
        let what = match error {
            redb::Error::DatabaseAlreadyOpen => return Self::InUse { path },
            // redb reports a file that isn't a database, or was cut, as an error of this kind.
            redb::Error::Io(error) if is_about_content(&error) => error.to_string(),
            redb::Error::Corrupted(what) => what,
            // The store creates its tables with the file, and never changes their types.
            redb::Error::TableDoesNotExist(_)
            | redb::Error::TableTypeMismatch { .. }
            | redb::Error::TableIsMultimap(_)
            | redb::Error::TypeDefinitionChanged { .. }
            | redb::Error::UpgradeRequired(_) => error.to_string(),
            // Corruption makes the member discard its store, so unknown errors do not count as such.
            error => {
                let source = Arc::new(error);
                return Self::Io {
                    action,
                    path,
                    source,
                };
            }
        };
        Self::Damaged {
            path,
            what: format!("it is not as it was written ({what})"),
        }
    }
}

fn is_about_content(error: &io::Error) -> bool {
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
    fn only_errors_about_the_file_content_are_corruption() {
        let is_corruption = |error| {
            let error = StoreError::of(Path::new("store"), "read", error);
            matches!(error, StoreError::Damaged { .. })
        };
        assert!(is_corruption(redb::Error::Corrupted("checksum".into())));
        assert!(is_corruption(redb::Error::TableDoesNotExist("keys".into())));
        assert!(!is_corruption(io::Error::from_raw_os_error(5).into()));
        assert!(!is_corruption(redb::Error::LockProtocolMismatch));
        assert!(!is_corruption(redb::Error::Unsupported));
        assert!(!is_corruption(redb::Error::ValueTooLarge(usize::MAX)));
    }
}
