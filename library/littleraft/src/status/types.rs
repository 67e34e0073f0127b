//! The public description of a replica's status.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use littleraft_core::{ReplicaId, State, Timing};
use serde::{Serialize, Serializer};

use super::event::Repair;
use super::membership::Membership;
use crate::error::{JoinError, Rejected, StopReason};
use crate::state_machine::replicated::digests::{DigestMismatch, Divergence};

/// A snapshot of a replica's status, returned by `Replica::status`. Errors are serialized as text.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Status {
    /// The id of the replica.
    pub id: ReplicaId,
    /// The id of the cluster, or `None` while the replica has none.
    pub cluster_id: Option<u64>,
    /// A counter that increases whenever leadership, membership, timing or an error changes, but
    /// not when only the indices or the state of the network change.
    pub revision: u64,
    /// The cluster time, which is approximately the `Context::time` of a command proposed now. It
    /// can differ from the wall clock for a long time after a host's clock was wrong.
    pub time: SystemTime,
    /// The replica's Raft state, such as leader, follower or candidate.
    pub state: State,
    /// The current term.
    pub term: u64,
    /// The current leader, if known.
    pub leader: Option<ReplicaId>,
    /// The index at which the log starts. Earlier entries have been compacted.
    pub first_index: u64,
    /// The index of the last entry in the log.
    pub last_index: u64,
    /// The size of the log on disk, in bytes, without preallocated space. It is updated once per
    /// second.
    pub log_bytes: u64,
    /// The index of the last entry that this replica has synced to disk.
    pub durable: u64,
    /// The highest index that is known to be committed.
    pub committed: u64,
    /// The index of the last entry that the state machine has applied. This value is not meaningful
    /// on a witness.
    pub applied: u64,
    /// The term of the last applied entry. It may briefly lag behind [`applied`](Self::applied).
    #[serde(skip)]
    pub(crate) applied_term: u64,
    /// The last index at which the state machine's digest matched the digests of a majority of the
    /// replicas, or `None` if there has been no match since startup.
    pub last_matching_digest: Option<u64>,
    /// The last comparison since startup in which another replica had a different digest, or
    /// different responses. It remains set after they agree again, because wrong results may have
    /// been served in between, unless that replica ran another build.
    pub digest_mismatch: Option<DigestMismatch>,
    /// The latest membership. Until the replica has a cluster, this lists the expected members.
    #[serde(serialize_with = "as_value")]
    pub membership: Arc<Membership>,
    #[serde(skip)]
    pub(crate) stored_membership: Arc<littleraft_core::Membership>,
    #[serde(skip)]
    pub(crate) is_settled: bool,
    #[serde(skip)]
    pub(crate) is_empty: bool,
    /// Whether this replica's role as a voter is committed. After adding or repairing a member,
    /// wait for this and for a [`leader`](Self::leader) before taking down another one.
    pub is_voter: bool,
    /// Whether a quorum of the other members was responsive and caught up during the last second or
    /// two, so that the cluster could continue without this replica.
    pub others_form_majority: bool,
    /// The configured timeouts: the cluster-wide ones if they have been set, and otherwise those
    /// with which this replica was started.
    pub timing: Timing,
    /// The effective election timeout, which exceeds the [configured one](Self::timing) while the
    /// network is slow or elections fail.
    pub election_timeout: Duration,
    /// The progress of each responsive follower, if this replica is the leader. Unreachable members
    /// are omitted.
    pub followers: Vec<Follower>,
    /// The time since this replica was last in contact with the leader. On the leader, this is the
    /// time since its last contact with a majority. It is `None` if there has been no contact
    /// since startup.
    pub since_last_contact: Option<Duration>,
    /// The members to which the transport has no connection, each with the last error.
    #[serde(serialize_with = "as_texts")]
    pub disconnected: BTreeMap<ReplicaId, Arc<str>>,
    /// The members, including this replica, whose actual address differs from the recorded one,
    /// each with the actual address. It is updated about once per second.
    pub moved: BTreeMap<ReplicaId, String>,
    /// The most recent error with which a peer rejected this replica or its connection. This
    /// field is set only while this replica has no leader.
    #[serde(serialize_with = "as_text")]
    pub rejected: Option<Rejected>,
    /// Why the replica has not entered a cluster yet. It is `None` once it has.
    #[serde(serialize_with = "as_text")]
    pub joining: Option<JoinError>,
    /// The last repair, which may still be in progress.
    pub repair: Option<Repair>,
    /// The I/O error that is preventing entries from being applied, or the divergence that has
    /// paused the replica. It is cleared when a retry succeeds, or when the state agrees again.
    #[serde(serialize_with = "as_text")]
    pub apply_error: Option<ApplyError>,
    /// The reason why this replica's last snapshot has failed. The log grows until one succeeds.
    #[serde(serialize_with = "as_text")]
    pub snapshot_error: Option<Arc<str>>,
    /// Whether the disk is full or nearly full. A leader then rejects commands.
    pub is_disk_full: bool,
    /// The reason why the replica has stopped permanently. It remains `None` during a repair.
    #[serde(serialize_with = "as_text")]
    pub stopped: Option<StopReason>,
}

/// An I/O error from the state machine, or a divergence, that has paused the replica.
///
/// The replica keeps replicating and voting. After an I/O error, its reads wait and may time out,
/// and after a divergence, it keeps applying entries, but all its requests fail. A leader transfers
/// leadership or, if no other replica is eligible, rejects proposals with `DiskFull` or
/// `ApplyPaused`, depending on the error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApplyError {
    /// The kind of the error, which is `InvalidData` only after a divergence.
    pub kind: io::ErrorKind,
    message: Arc<str>,
}

impl ApplyError {
    /// Returns whether the state has diverged.
    #[doc(hidden)]
    pub fn is_divergence(&self) -> bool {
        self.kind == io::ErrorKind::InvalidData
    }

    /// `index` is the one that is being applied, committed or restored.
    pub(crate) fn new(index: u64, error: &io::Error) -> Self {
        let message =
            format!("applying is paused at index {index} until a retry succeeds: {error}");
        Self { kind: error.kind(), message: message.into() }
    }

    pub(crate) fn diverged(divergence: Divergence) -> Self {
        Self { kind: io::ErrorKind::InvalidData, message: divergence.to_string().into() }
    }
}

/// The replication progress of a follower, as tracked by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Follower {
    /// The id of the follower.
    pub id: ReplicaId,
    /// The index of the last entry that the follower has synced to disk.
    pub durable: u64,
    /// Whether the follower needs a snapshot to catch up.
    pub needs_snapshot: bool,
    /// The number of bytes that the follower has stored of that snapshot.
    pub snapshot_bytes: u64,
    /// Whether the follower is behind and has made no progress for five election timeouts.
    pub is_stalled: bool,
    /// Whether the follower could become the leader: it is a voter and not a witness, its disk is
    /// not full, and applying is not paused.
    pub is_eligible_to_lead: bool,
    /// The latest round-trip time to the follower, which is measured about once per second.
    pub round_trip: Option<Duration>,
}

impl Status {
    /// Returns the status of a replica that has not started.
    pub(super) fn new(id: ReplicaId, timing: Timing) -> Self {
        let stored_membership = littleraft_core::Membership::default();
        Self {
            id,
            cluster_id: None,
            is_settled: false,
            is_empty: false,
            is_voter: false,
            others_form_majority: false,
            revision: 0,
            time: SystemTime::UNIX_EPOCH,
            state: State::Follower,
            term: 0,
            leader: None,
            first_index: 1,
            last_index: 0,
            log_bytes: 0,
            durable: 0,
            committed: 0,
            applied: 0,
            applied_term: 0,
            last_matching_digest: None,
            digest_mismatch: None,
            membership: Arc::new(Membership::from(&stored_membership)),
            stored_membership: Arc::new(stored_membership),
            timing,
            followers: Vec::new(),
            since_last_contact: None,
            election_timeout: timing.election,
            disconnected: BTreeMap::new(),
            moved: BTreeMap::new(),
            rejected: None,
            joining: None,
            repair: None,
            apply_error: None,
            snapshot_error: None,
            is_disk_full: false,
            stopped: None,
        }
    }

    pub(super) fn set_membership(&mut self, stored: littleraft_core::Membership) {
        self.membership = Arc::new(Membership::from(&stored));
        self.stored_membership = Arc::new(stored);
    }

    /// Returns whether the membership lists this replica as a witness.
    pub fn is_witness(&self) -> bool {
        self.stored_membership.is_witness(self.id)
    }

    /// Returns the membership as the core stores it, for our own tools and tests.
    #[doc(hidden)]
    pub fn stored_membership(&self) -> &littleraft_core::Membership {
        &self.stored_membership
    }

    /// Returns the membership if it is committed and no change is in progress.
    #[doc(hidden)]
    pub fn settled_membership(&self) -> Option<&littleraft_core::Membership> {
        self.is_settled.then_some(&self.stored_membership)
    }

    /// Returns whether the replica waits for a cluster, and has no data at all.
    #[doc(hidden)]
    pub fn has_no_data(&self) -> bool {
        self.is_empty
    }
}

/// Avoids serde's feature `rc`, which would also change the application's types.
fn as_value<S: Serializer>(membership: &Membership, out: S) -> Result<S::Ok, S::Error> {
    membership.serialize(out)
}

fn as_text<S: Serializer>(error: &Option<impl ToString>, out: S) -> Result<S::Ok, S::Error> {
    error.as_ref().map(ToString::to_string).serialize(out)
}

fn as_texts<S: Serializer>(map: &BTreeMap<ReplicaId, Arc<str>>, out: S) -> Result<S::Ok, S::Error> {
    out.collect_map(map.iter().map(|(id, error)| (id, &**error)))
}
