//! Lease deadlines. Only the leader has accurate deadlines, because keep-alives update the leader's
//! memory and are not replicated.
//!
//! A new leader has no record of which leases were renewed, so it resets every lease to its full
//! TTL. Expiry goes through the log as a command, because all replicas must delete the same keys at
//! the same log position.
//!
//! With frequent elections, a long lease would never expire. The leader can therefore *checkpoint*
//! the remaining TTL through the log, and a new leader continues from there. A renewal is
//! acknowledged only while its lease has no checkpoint, either stored or proposed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use littleraft::Context;
use prost::Message;

use super::{Reader, Store};
use crate::command::{Lease, to_unix_nanos};

const SECOND: u64 = 1_000_000_000;

/// A leader query about leases.
#[derive(Clone, PartialEq, Message)]
pub struct LeaseQuery {
    /// The lease IDs.
    #[prost(int64, repeated, tag = "1")]
    pub ids: Vec<i64>,
    /// Whether to renew the leases to their full TTL.
    #[prost(bool, tag = "2")]
    pub renew: bool,
}

/// The leader's response.
#[derive(Clone, PartialEq, Message)]
pub struct LeaseQueryResponse {
    /// One entry per lease, in query order.
    #[prost(message, repeated, tag = "1")]
    pub times: Vec<LeaseTime>,
}

/// The TTL of a lease. All fields are zero if the lease does not exist.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct LeaseTime {
    /// The granted TTL in seconds.
    #[prost(int64, tag = "1")]
    pub granted: i64,
    /// The remaining TTL in seconds.
    #[prost(int64, tag = "2")]
    pub remaining: i64,
    /// Whether the lease's expiry or a checkpoint has been proposed but the outcome is still
    /// unknown. If so, the caller must retry the query.
    #[prost(bool, tag = "3")]
    pub is_pending: bool,
    /// The lease, if it has a checkpoint. To renew it, the caller must clear that and retry.
    #[prost(message, optional, tag = "4")]
    pub checkpointed: Option<Lease>,
}

/// Lease deadlines, in nanoseconds since the Unix epoch.
///
/// Invariant: `by_deadline` has one item for each entry of `deadlines` that is not in `expiring`.
#[derive(Debug, Default)]
pub struct Deadlines {
    /// The term in which this replica, as leader, last reset all leases.
    term: u64,
    deadlines: BTreeMap<i64, u64>,
    by_deadline: BTreeSet<(u64, i64)>,
    /// The leases whose expiry has been proposed.
    expiring: BTreeSet<i64>,
    /// The leases for which a checkpoint has been proposed.
    pub(super) checkpointing: BTreeSet<i64>,
}

impl Deadlines {
    /// Starts or restarts a lease's TTL.
    pub fn start_ttl(&mut self, lease: &Lease, now: u64) {
        self.set(lease.id, lease.ttl, now);
    }

    fn set(&mut self, id: i64, seconds: i64, now: u64) {
        self.remove(id);
        let deadline = now.saturating_add((seconds as u64).saturating_mul(SECOND));
        self.deadlines.insert(id, deadline);
        self.by_deadline.insert((deadline, id));
    }

    /// Removes a lease.
    pub fn remove(&mut self, id: i64) {
        self.expiring.remove(&id);
        if let Some(deadline) = self.deadlines.remove(&id) {
            self.by_deadline.remove(&(deadline, id));
        }
    }

    /// Returns the earliest deadline among the leases whose expiry has not been proposed.
    pub fn first(&self) -> Option<u64> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    /// Returns all lease IDs, earliest deadline first.
    pub fn lease_ids(&self) -> Vec<i64> {
        let mut ids: Vec<_> =
            self.deadlines.iter().map(|(id, deadline)| (*deadline, *id)).collect();
        ids.sort_unstable();
        ids.into_iter().map(|(_, id)| id).collect()
    }

    /// Resets all leases to their checkpoint or full TTL if `term` is a new leadership term.
    pub fn lead<'a>(&mut self, term: u64, now: u64, leases: impl Iterator<Item = &'a Lease>) {
        if term > self.term {
            *self = Self { term, ..Self::default() };
            for lease in leases {
                self.set(lease.id, replicated_ttl(lease), now);
            }
        }
    }

    /// Takes up to `max_count` leases whose deadline is at or before `time`, so that their expiry
    /// can be proposed.
    fn take_expired(&mut self, time: u64, max_count: usize) -> Vec<i64> {
        let mut ids = Vec::new();
        while ids.len() < max_count
            && let Some((deadline, id)) = self.by_deadline.first().copied()
            && deadline <= time
        {
            self.by_deadline.remove(&(deadline, id));
            self.expiring.insert(id);
            ids.push(id);
        }
        ids
    }

    /// Reschedules a lease whose proposed expiry will never be applied.
    fn reschedule(&mut self, id: i64) {
        if self.expiring.remove(&id) {
            self.by_deadline.insert((self.deadlines[&id], id));
        }
    }

    fn time(&self, lease: &Lease, now: u64) -> LeaseTime {
        let deadline = self.deadlines.get(&lease.id).copied().unwrap_or(now);
        LeaseTime {
            granted: lease.ttl,
            remaining: (deadline.saturating_sub(now) / SECOND) as i64,
            is_pending: self.expiring.contains(&lease.id) || self.checkpointing.contains(&lease.id),
            checkpointed: (lease.remaining > 0).then_some(*lease),
        }
    }
}

/// Returns the TTL that a new leader would give to the lease.
fn replicated_ttl(lease: &Lease) -> i64 {
    if lease.remaining > 0 { lease.remaining } else { lease.ttl }
}

impl Store {
    /// Answers a lease query. The caller guarantees that this replica is the leader in the query's
    /// term and has applied all previously committed entries.
    pub(super) fn lease_times(&self, query: &[u8], context: &Context) -> Bytes {
        // The library has already confirmed this replica's leadership in the query's term. A
        // malformed query gets an empty response.
        let request = LeaseQuery::decode(query).unwrap_or_default();
        let now = to_unix_nanos(context.time);
        let mut state = self.shared().write();
        let leases = &mut state.leases;
        leases.lead(context.term, now);
        let times = request.ids.iter().map(|id| {
            let Some(lease) = leases.all().get(id).copied() else {
                return LeaseTime::default();
            };
            let time = leases.deadlines.time(&lease, now);
            if request.renew && !leases.deadlines.expiring.contains(id) {
                leases.deadlines.start_ttl(&lease, now);
            }
            time
        });
        let times = times.collect();
        LeaseQueryResponse { times }.encode_to_vec().into()
    }
}

impl Reader {
    /// Resets all leases to their full TTL, once per term. The leader must have applied all entries
    /// of earlier terms.
    pub fn lead_leases(&self, term: u64, now: u64) {
        self.shared.write().leases.lead(term, now);
    }

    /// Returns the earliest lease deadline. Meaningful only on the leader.
    pub fn next_lease_deadline(&self) -> Option<u64> {
        self.shared.read().leases.deadlines.first()
    }

    /// Takes up to `max_count` leases whose deadline is at or before `time`, so that their expiry
    /// can be proposed. These leases cannot be renewed until the outcome of the proposal is known.
    pub fn take_expired_leases(&self, time: u64, max_count: usize) -> Vec<Lease> {
        let leases = &mut self.shared.write().leases;
        let ids = leases.deadlines.take_expired(time, max_count).into_iter();
        ids.filter_map(|id| leases.all().get(&id).copied()).collect()
    }

    /// Takes the checkpoints of up to `max_count` leases whose replicated TTL is at least `seconds`
    /// too long. Their renewals wait until the checkpoints are applied or canceled.
    pub fn take_checkpoints(&self, time: u64, seconds: i64, max_count: usize) -> Vec<Lease> {
        let leases = &mut self.shared.write().leases;
        let due = leases.all().values().filter_map(|lease| {
            if lease.ttl <= seconds {
                return None;
            }
            let time = leases.deadlines.time(lease, time);
            let remaining = time.remaining + 1;
            let is_due = !time.is_pending && replicated_ttl(lease) - remaining >= seconds;
            is_due.then_some(Lease { remaining, ..*lease })
        });
        let due: Vec<_> = due.take(max_count).collect();
        for lease in &due {
            leases.deadlines.checkpointing.insert(lease.id);
        }
        due
    }

    /// Cancels checkpoints that will never be applied.
    pub fn cancel_checkpoints(&self, checkpoints: &[Lease]) {
        let pending = &mut self.shared.write().leases.deadlines.checkpointing;
        for lease in checkpoints {
            pending.remove(&lease.id);
        }
    }

    /// Reschedules a lease whose proposed expiry will never be applied.
    pub fn reschedule_lease(&self, id: i64) {
        self.shared.write().leases.deadlines.reschedule(id);
    }
}
