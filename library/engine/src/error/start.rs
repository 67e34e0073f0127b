//! The error type for startup.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use littleraft_core::{ConfigError, LogId, ReplicaId};
use thiserror::Error;

use super::{CORRUPTION_HINT, JoinRejection, StopReason, StorageError};

/// An error returned when a replica fails to start.
///
/// `Debug` prints the same text as `Display`, so that the message is readable when `main` returns
/// the error.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The initial members do not include this replica.
    #[error(
        "replica {id} is not among the members; use `join` for an existing cluster, or add it to \
         the `members` of a new one"
    )]
    NotAMember {
        /// The id of this replica.
        id: ReplicaId,
    },
    /// A member id is zero or appears twice.
    #[error("member id {id} is zero or appears twice; each replica needs a unique, positive id")]
    BadMember {
        /// The id of the member.
        id: ReplicaId,
    },
    /// A member's address is invalid, or is shared with another member.
    #[error(
        "member {id} has an invalid address {address:?}; use one that no other member has, which is a host:port for TCP"
    )]
    BadAddress {
        /// The id of the member.
        id: ReplicaId,
        /// The invalid address.
        address: String,
    },
    /// All members are witnesses.
    #[error(
        "all members are witnesses, so none can become leader; leave at least one, preferably \
         two, out of `BootstrapOptions::witnesses`"
    )]
    NoEligibleLeader,
    /// This replica is a witness in the membership, but was started with a state machine.
    #[error(
        "replica {id} is a witness and cannot have a state machine; start it with `start_witness`"
    )]
    IsWitness {
        /// The id of this replica.
        id: ReplicaId,
    },
    /// This replica is a full replica in the membership, but was started as a witness.
    #[error(
        "replica {id} is not a witness; start it with its state machine, or list it in \
         `BootstrapOptions::witnesses` on every replica of a new cluster"
    )]
    NotAWitness {
        /// The id of this replica.
        id: ReplicaId,
    },
    /// No address was configured for a joining replica, and the replica is not in the member list.
    #[error("replica {id} has no address; set its host:port with `address`")]
    NoAddress {
        /// The id of this replica.
        id: ReplicaId,
    },
    /// The leader has permanently rejected a replica that was started with `join`.
    #[error("replica {by} rejected the join request: {reason}")]
    NotAccepted {
        /// The leader.
        by: ReplicaId,
        /// The reason that it reported.
        reason: JoinRejection,
    },
    /// The data directory belongs to another replica.
    #[error(
        "the data directory belongs to replica {stored}, not to {id}; check the replica's id, and \
         use a different directory only for a new replica"
    )]
    OtherReplica {
        /// The replica that the directory belongs to.
        stored: ReplicaId,
        /// The configured replica.
        id: ReplicaId,
    },
    /// The state has lost its log, and cannot be replaced from another member.
    #[error(
        "the state machine has data but no log, so it is a copy or the remains of a lost disk; \
         import it into a new cluster (`Builder::import`), or move it aside to join an existing one"
    )]
    StateWithoutLog,
    /// The Raft configuration is invalid.
    #[error("{0}")]
    Config(ConfigError),
    /// During an earlier run, this replica detected that the leader was missing entries that this
    /// replica had committed.
    #[error("{}", StopReason::ClusterLostEntries { at: *at })]
    ClusterLostEntries {
        /// The position at which the leader's log differs.
        at: LogId,
    },
    /// The storage cannot be opened or used.
    #[error("{0}{hint}", hint = hint(.0))]
    Storage(#[from] StorageError),
    /// The transport failed to start, for example because the port is in use.
    #[error("cannot start the transport: {0}")]
    Cluster(Arc<io::Error>),
    /// The stored state is inconsistent, because of a bug in a custom
    /// [`Storage`](crate::storage::Storage) or because its data is corrupt.
    #[error(
        "the storage is inconsistent: `{part}` {problem}; fix `Storage::open`, or replace this \
         replica if its data is corrupt"
    )]
    InconsistentStorage {
        /// The name of the inconsistent field of [`Opened`](crate::storage::Opened).
        part: &'static str,
        /// A description of the inconsistency.
        problem: &'static str,
    },
    /// The state machine could not be restored.
    #[error("the state machine could not be restored: {0}")]
    Machine(Arc<io::Error>),
    /// The state of a durable state machine, or the snapshot that precedes the first log entry, is
    /// missing or corrupt, and was not repaired.
    #[error("{0}; {CORRUPTION_HINT}")]
    CorruptState(String),
    /// During an earlier run, this replica's state was found to have diverged.
    #[error(
        "{}; to start with the diverged state anyway, delete {}",
        StopReason::Diverged { index: *index }, marker.display()
    )]
    Diverged {
        /// The index at which the states were compared.
        index: u64,
        /// The file that records the divergence.
        marker: PathBuf,
    },
    /// During an earlier run, this replica's cluster was found to be a duplicate of another one.
    #[error(
        "{}; to start it anyway, delete {}",
        StopReason::ClusterConflict { peer: *peer }, marker.display()
    )]
    ClusterConflict {
        /// A member of the original cluster.
        peer: ReplicaId,
        /// The file that records the conflict.
        marker: PathBuf,
    },
    /// The state of a durable state machine belongs to a different cluster than this replica.
    #[error(
        "the state machine's files belong to a different cluster; restore the log that belongs to \
         them, or move the whole data directory aside and restart"
    )]
    ForeignState,
    /// A durable state machine contains data that the cluster's log does not account for.
    #[error(
        "the state machine contains data from outside the cluster; only the initial member with the \
         lowest id can import data (`Builder::import`), and only before its log belongs to a \
         cluster; start other replicas with an empty state"
    )]
    ExistingState,
    /// A durable state machine needs a data directory, but the replica uses a custom storage and
    /// has no data directory configured.
    #[error("a durable state machine needs a directory; set `data_dir`")]
    NoDataDir,
    /// The data directory used to be a mounted volume, and is not mounted now.
    #[error(
        "{} used to be a mounted volume, but is not mounted now; mount it and restart, or delete \
         {} if the volume is permanently lost",
        dir.display(), member_file.display()
    )]
    NotMounted {
        /// The data directory.
        dir: PathBuf,
        /// The member file next to it.
        member_file: PathBuf,
    },
    /// The member file exists but cannot be read.
    #[error("cannot read the member file {}: {source}", path.display())]
    UnreadableMemberFile {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: Arc<io::Error>,
    },
    /// The replica was stopped, or user code panicked, before the startup was complete.
    #[error("{0}")]
    Stopped(StopReason),
    /// A thread could not be spawned.
    #[error("cannot spawn a thread: {0}")]
    Thread(Arc<io::Error>),
    /// A default component is required, but its Cargo feature is disabled.
    #[error(
        "this build has no {0}; enable that feature, or pass a custom implementation to the \
         builder"
    )]
    FeatureDisabled(&'static str),
}

impl crate::pending::Abandoned for StartError {
    fn abandoned() -> Self {
        Self::Stopped(StopReason::Requested)
    }
}

impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn hint(error: &StorageError) -> String {
    match error {
        StorageError::Corrupt(_) => format!("; {CORRUPTION_HINT}"),
        _ => String::new(),
    }
}
