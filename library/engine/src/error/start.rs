//! The errors of a start.

use std::path::PathBuf;
use std::{fmt, io};

use little_raft_core::{ConfigError, Position, ReplicaId};
use thiserror::Error;

use super::{CORRUPTION_HINT, StopReason, StorageError};

/// Why a replica could not start. `Debug` shows the same text: that is what people see when `main` returns the error.
#[derive(Error)]
#[non_exhaustive]
pub enum StartError {
    /// The members don't include this replica.
    #[error(
        "replica {id} is not among the members; `join` the group if it runs already, or add it to the `members` of a new one"
    )]
    NotAMember {
        /// The replica.
        id: ReplicaId,
    },
    /// A member is named twice, or has no valid id.
    #[error(
        "member {id} is named twice or is not above zero; every replica needs an id of its own"
    )]
    BadMember {
        /// The member.
        id: ReplicaId,
    },
    /// Other members could not reach a member at its address.
    #[error(
        "member {id} can't be reached at {address:?}; give it a host:port that no other member has"
    )]
    BadAddress {
        /// The member.
        id: ReplicaId,
        /// The address given for it.
        address: String,
    },
    /// All members are witnesses.
    #[error(
        "all members are witnesses, and nobody could lead; leave one out of `BootstrapOptions::witnesses`, better two"
    )]
    NobodyToLead,
    /// The group has this replica for a witness, and it was started with a state machine.
    #[error(
        "replica {id} is a witness of its group, without a state machine; start it with `start_witness`"
    )]
    IsWitness {
        /// The replica.
        id: ReplicaId,
    },
    /// The group has this replica for a full one, and it was started as a witness.
    #[error(
        "replica {id} is no witness of its group; start it with its state machine, or name it in `BootstrapOptions::witnesses` on every \
         replica of a new group"
    )]
    NoWitness {
        /// The replica.
        id: ReplicaId,
    },
    /// None of the members of the group to join has answered.
    #[error(
        "no member of the group to join has answered: {0}; give the address at which a running member hears the others"
    )]
    NobodyToJoin(String),
    /// A joining replica has neither an address nor an entry in the members.
    #[error("nobody could reach replica {id}; give its own host:port with `address`")]
    NoAddress {
        /// The replica.
        id: ReplicaId,
    },
    /// The group to join has not accepted this replica.
    #[error("the replica at {at} does not let this one join: {reason}")]
    NotAccepted {
        /// The address that was asked.
        at: String,
        /// The reason that the group gives.
        reason: String,
    },
    /// The algorithm refuses the configuration.
    #[error("{0}")]
    Config(ConfigError),
    /// The replica has found that a leader lacks entries that are committed here.
    #[error("{}", StopReason::GroupLostEntries { at: *at })]
    GroupLostEntries {
        /// The position at which the leader's log differs.
        at: Position,
    },
    /// The storage can't be opened or used.
    #[error("{0}{hint}", hint = hint(.0))]
    Storage(#[from] StorageError),
    /// The cluster can't be reached: the port is in use, say.
    #[error("the cluster could not be started: {0}")]
    Cluster(io::Error),
    /// A [`Storage`](crate::storage::Storage) of your own, or damage to its data, has given a state that can't be.
    #[error(
        "the storage contradicts itself: `{part}` {problem}; correct `Storage::open`, or replace this replica if its data is \
         damaged"
    )]
    Contradiction {
        /// The part of [`Opened`](crate::storage::Opened), as its fields are called.
        part: &'static str,
        /// Its problem.
        problem: &'static str,
    },
    /// The replica's data, or the cluster that it joins, is at a version that this binary does not
    /// support.
    #[error(
        "this binary supports version {binary_version} of the state machine, but the cluster is at \
         version {cluster_version}; upgrade this replica"
    )]
    BinaryTooOld {
        /// The [version](crate::StateMachine::VERSION) that this binary supports.
        binary_version: u32,
        /// The version that is in effect.
        cluster_version: u32,
    },
    /// The state machine could not be restored.
    #[error("the state machine could not be restored: {0}")]
    Machine(io::Error),
    /// The snapshot or state that the log continues from is missing or corrupt.
    #[error(
        "{0}; while another member has the state, it heals by itself, or else remove this replica from \
         its group, move its data aside and add it anew; otherwise keep all directories, and recover \
         the group or restore a backup"
    )]
    Damaged(String),
    /// The state of a durable state machine is corrupt, and was not repaired.
    #[error("{0}")]
    DamagedState(String),
    /// A durable state machine has no directory, because the storage is a custom one.
    #[error("a durable state machine needs a directory; set `data_dir`")]
    NoDataDir,
    /// The data directory used to be a mounted volume, and is not mounted now.
    #[error(
        "{} was a mounted volume, and is none now; mount it and start again, or delete {} if the volume is gone for good",
        dir.display(), member_file.display()
    )]
    NotMounted {
        /// The data directory.
        dir: PathBuf,
        /// The member file next to it.
        member_file: PathBuf,
    },
    /// The data directory is empty, but it belonged to a member of a cluster that is unreachable.
    #[error(
        "the data directory is empty, but member {id} of cluster {cluster:016x} has lived here, and no other member answers; start \
         again when one is up, or delete {} to begin a new, empty group", member_file.display()
    )]
    FormerMember {
        /// The former member.
        id: ReplicaId,
        /// Its cluster.
        cluster: u64,
        /// The member file that records it.
        member_file: PathBuf,
    },
    /// The member file exists but cannot be read.
    #[error("cannot read the member file {}: {source}", path.display())]
    UnreadableMemberFile {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A thread could not be started.
    #[error("a thread could not be started: {0}")]
    Thread(io::Error),
    /// A default part is needed that this build left out.
    #[error("this build has no {0}; enable that feature, or give the builder one of your own")]
    LeftOut(&'static str),
}

impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn hint(error: &StorageError) -> String {
    match error {
        StorageError::Damaged(_) => format!("; {CORRUPTION_HINT}"),
        _ => String::new(),
    }
}
