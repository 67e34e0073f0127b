//! The operator's pending requests.

use std::collections::{BTreeMap, BTreeSet};

use littleraft::Pending;
use littleraft::error::{MembersError, TransferError};
use littleraft::membership::{Membership, ReplicaId};

use crate::clock::SECOND;

/// The time after which no message related to a membership change can still be in flight.
pub(crate) const QUIET_NANOS: u64 = 2 * SECOND;
/// The time after which the operator gives a joining replica the addresses of all members.
pub(crate) const JOIN_RETRY_NANOS: u64 = 3 * SECOND;

#[derive(Default)]
pub(crate) struct Operator {
    pub(crate) changes: Vec<PendingChange>,
    /// The new replicas that are adding themselves, and when the operator restarts each one.
    pub(crate) joins: BTreeMap<u64, u64>,
    pub(crate) transfers: Vec<Transfer>,
    /// The membership versions for which a conditional change has succeeded.
    pub(crate) changed: BTreeSet<u64>,
    pub(crate) last_change: u64,
}

impl Operator {
    /// Returns whether no membership change is in progress, and no timed-out change can still take
    /// effect.
    pub(crate) fn is_quiet(&self, now: u64) -> bool {
        self.changes.is_empty() && self.joins.is_empty() && self.last_change + QUIET_NANOS <= now
    }
}

/// A pending membership change.
pub(crate) struct PendingChange {
    /// The membership version that the change requires, if any.
    pub(crate) if_version: Option<u64>,
    /// Whether a new member replaces another one.
    pub(crate) replaces: bool,
    pub(crate) pending: Pending<Membership, MembersError>,
}

/// A pending leadership transfer.
pub(crate) struct Transfer {
    /// The replica that received the request, if it claimed to be the leader.
    pub(crate) former_leader: Option<u64>,
    /// The latest term that had a leader at that time.
    pub(crate) term: u64,
    pub(crate) pending: Pending<ReplicaId, TransferError>,
}
