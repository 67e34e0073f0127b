//! The errors of a host.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft::error::{MembersError, StartError};
use littleraft::internal::{Failure, RequestError, is_disk_full};

/// The reason why an operation of [`Groups`](crate::Groups) has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The [`Options`](crate::Options) are invalid.
    #[error("invalid options: {0}")]
    Options(&'static str),
    /// The group has not been opened on this host.
    #[error("group {0} is not open on this host")]
    NotOpen(u64),
    /// The group has no directory on this host.
    #[error("group {0} does not exist on this host")]
    NotFound(u64),
    /// The group is running, or has not closed its files yet.
    #[error("group {0} is already in use on this host; stop its replica first")]
    InUse(u64),
    /// The group exists, but was removed from this host.
    #[error(
        "group {0} was removed from this host; add the host to it again, or use another id for a \
         new group"
    )]
    Removed(u64),
    /// The group was deleted, and its id cannot be used again.
    #[error("group {0} was deleted; use another id for a new group")]
    Deleted(u64),
    /// The deletion of a group has failed, or its outcome is unknown. It is safe to retry.
    #[error("cannot delete group {group}: {source}")]
    #[non_exhaustive]
    Delete {
        /// The group.
        group: u64,
        /// The reason.
        source: MembersError,
    },
    /// A deletion needs more space than some hosts have set aside. It is safe to retry.
    #[error(
        "cannot delete group {group}, because the disks of these hosts are full: {hosts:?}; free \
         some space there, and retry"
    )]
    #[non_exhaustive]
    DiskFull {
        /// The group.
        group: u64,
        /// The ids of those hosts.
        hosts: Vec<u64>,
    },
    /// The process may not open enough files for another group.
    #[error("the process may open {limit} files, but its groups need {needed}; raise `ulimit -Hn`")]
    #[non_exhaustive]
    TooFewDescriptors {
        /// The limit of the process.
        limit: u64,
        /// The number that the open groups and the new one need.
        needed: u64,
    },
    /// The replica of a group has refused to start. The other groups are not affected.
    #[error("group {group} cannot start: {source}")]
    #[non_exhaustive]
    Start {
        /// The group.
        group: u64,
        /// The reason.
        source: StartError,
    },
    /// An upgrade cannot be finished, because other hosts have an older binary or do not respond.
    #[error(
        "cannot finish the upgrade, because these hosts have an older binary or do not respond: \
         {hosts:?}; nothing was changed"
    )]
    #[non_exhaustive]
    NotUpgraded {
        /// The ids of those hosts.
        hosts: Vec<u64>,
    },
    /// The upgrade of a group cannot be finished. The other groups are not affected.
    #[error("cannot finish the upgrade of group {group}: {source}")]
    #[non_exhaustive]
    Upgrade {
        /// The group.
        group: u64,
        /// The reason.
        source: MembersError,
    },
    /// Another process uses the directory.
    #[error("{} is locked by another process", .0.display())]
    Locked(PathBuf),
    /// The host's directory, its port or a thread is unavailable.
    #[error("{context}: {source}")]
    #[non_exhaustive]
    Io {
        /// The operation that has failed.
        context: String,
        /// The reason.
        source: Arc<io::Error>,
    },
    /// The host is stopping, or has stopped.
    #[error("the host has stopped")]
    Stopped,
}

#[doc(hidden)]
impl RequestError for Error {
    fn from_failure(_: Failure) -> Self {
        Self::Stopped
    }
}

impl Error {
    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_disk_full(source.kind()))
    }

    pub(crate) fn io(context: impl Into<String>, source: io::Error) -> Self {
        Self::Io { context: context.into(), source: source.into() }
    }

    pub(crate) fn log(action: &str, path: &Path, source: littleraft_wal::Error) -> Self {
        Self::file(action, path, io::Error::other(source))
    }

    pub(crate) fn file(action: &str, path: &Path, source: io::Error) -> Self {
        Self::io(format!("cannot {action} {}", path.display()), source)
    }
}
