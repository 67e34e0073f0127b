//! Leases. When a lease expires, the keys attached to it are deleted.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{Bound, Range};

use bytes::Bytes;
use imbl::OrdMap;
use tokio::sync::watch;

use super::Reader;
use super::lease_deadlines::Deadlines;
use super::record::Record;
use super::span::Edge;
use crate::command::Lease;

/// The approximate memory used by one lease, in bytes.
const LEASE_BYTES: u64 = 400;

/// The leases and their keys.
///
/// Invariant: `deadlines` contains every lease, and `keys` and `lease_by_key` are inverses of each
/// other.
#[derive(Debug, Default)]
pub struct Leases {
    all: OrdMap<i64, Lease>,
    /// The lease deadlines as known to this replica.
    pub(super) deadlines: Deadlines,
    /// The keys attached to each lease. Leases without keys are omitted.
    keys: BTreeMap<i64, BTreeSet<Bytes>>,
    /// The lease of each attached key.
    lease_by_key: HashMap<Bytes, i64>,
}

impl Leases {
    /// Creates the table from existing leases. Their keys are added later with
    /// [`track`](Self::track).
    pub fn new(all: OrdMap<i64, Lease>) -> Self {
        let mut deadlines = Deadlines::default();
        for lease in all.values() {
            deadlines.start_ttl(lease, 0);
        }
        Self { deadlines, all, ..Self::default() }
    }

    /// Returns all leases by ID.
    pub fn all(&self) -> &OrdMap<i64, Lease> {
        &self.all
    }

    /// Returns the approximate memory used by the leases, excluding their keys.
    pub fn bytes(&self) -> u64 {
        self.all.len() as u64 * LEASE_BYTES
    }

    /// Returns whether a lease has a key in this span.
    pub fn has_key_in(&self, id: i64, span: Range<&Edge>) -> bool {
        let Edge::Key(first) = span.start else {
            return false;
        };
        let end = match span.end {
            Edge::Key(end) => Bound::Excluded(end),
            Edge::End => Bound::Unbounded,
        };
        let keys = self.keys.get(&id);
        keys.is_some_and(|keys| {
            keys.range::<Bytes, _>((Bound::Included(first), end)).next().is_some()
        })
    }

    /// Restarts all leases if `term` is a new leadership term.
    pub fn lead(&mut self, term: u64, now: u64) {
        self.deadlines.lead(term, now, self.all.values());
    }

    /// Returns the keys of a lease, in order.
    pub fn keys(&self, id: i64) -> impl Iterator<Item = &Bytes> {
        self.keys.get(&id).into_iter().flatten()
    }

    /// Adds a lease whose TTL starts at `now`.
    pub fn add(&mut self, lease: Lease, now: u64) {
        self.deadlines.start_ttl(&lease, now);
        self.all.insert(lease.id, lease);
    }

    /// Stores the remaining TTL of `checkpoint`, if its lease still exists.
    pub fn checkpoint(&mut self, checkpoint: &Lease) {
        self.deadlines.checkpointing.remove(&checkpoint.id);
        let lease = self.all.get_mut(&checkpoint.id);
        if let Some(lease) = lease.filter(|lease| lease.granted == checkpoint.granted) {
            lease.remaining = checkpoint.remaining.clamp(0, lease.ttl);
        }
    }

    /// Removes a lease. Its keys stay attached until their deletion is passed to
    /// [`track`](Self::track).
    pub fn remove(&mut self, id: i64) {
        self.deadlines.remove(id);
        self.all.remove(&id);
    }

    /// Updates the lease attachment of a written key. A deletion, or a write without a lease,
    /// detaches the key.
    pub fn track(&mut self, record: &Record) {
        let before = match record.lease {
            0 if self.lease_by_key.is_empty() => None,
            0 => self.lease_by_key.remove(&record.key),
            lease => self.lease_by_key.insert(record.key.clone(), lease),
        };
        if before == Some(record.lease) {
            return;
        }
        if let Some(lease) = before
            && let Some(keys) = self.keys.get_mut(&lease)
        {
            keys.remove(&record.key);
            if keys.is_empty() {
                self.keys.remove(&lease);
            }
        }
        if record.lease != 0 {
            let keys = self.keys.entry(record.lease).or_default();
            keys.insert(record.key.clone());
        }
    }
}

impl Reader {
    /// Returns a lease, and its keys if `with_keys` is set.
    pub fn lease(&self, id: i64, with_keys: bool) -> Option<(Lease, Vec<Bytes>)> {
        let state = self.shared.read();
        let lease = state.leases.all.get(&id)?;
        let keys = state.leases.keys(id).take_while(|_| with_keys);
        Some((*lease, keys.cloned().collect()))
    }

    /// Returns all lease IDs, ordered by this replica's view of their deadlines.
    pub fn leases(&self) -> Vec<i64> {
        let _permit = self.shared.lease_scan_permit();
        self.shared.read().leases.deadlines.lease_ids()
    }

    /// Subscribes to the earliest lease deadline as of the latest commit. Renewed leases may expire
    /// later than reported.
    pub fn first_lease_deadline(&self) -> watch::Receiver<Option<u64>> {
        self.shared.first_lease_deadline.subscribe()
    }
}
