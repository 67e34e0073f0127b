//! The global state of the model.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use littleraft_core::ReplicaId;

use crate::bounds::Bounds;
use crate::envelope::Envelope;
use crate::invariants::{History, Invariant};
use crate::replica::Replica;

/// The state of all replicas and of the network. Two states are equal if their replicas behave
/// identically and their remaining bounds match.
#[derive(Clone, Debug)]
pub struct State {
    pub(crate) now: u64,
    /// The replicas, each with its fingerprint.
    pub(crate) replicas: [(Arc<Replica>, u64); 3],
    /// The messages in transit, sorted by link and then by age, oldest first.
    pub(crate) in_transit: Vec<Envelope>,
    /// The delayed messages.
    pub(crate) delayed: Vec<Envelope>,
    pub(crate) history: Arc<History>,
    /// The number of events of each kind that may still happen.
    pub(crate) budget: Bounds,
    /// The invariant that was violated, if any. A state that violates an invariant has no
    /// successors.
    pub(crate) violation: Option<Invariant>,
}

impl State {
    pub(crate) fn offset(id: ReplicaId) -> usize {
        id.0 as usize - 1
    }

    pub(crate) fn replica(&self, id: ReplicaId) -> &Replica {
        &self.replicas[Self::offset(id)].0
    }

    /// Returns the oldest message of each link.
    pub(crate) fn next_deliveries(&self) -> impl Iterator<Item = &Envelope> {
        let links = self.in_transit.chunk_by(|one, other| one.link() == other.link());
        links.filter_map(|link| link.first())
    }

    /// Removes a message from its link.
    pub(crate) fn dequeue(&mut self, envelope: &Envelope) {
        let offset = self.in_transit.iter().position(|other| other.link() == envelope.link());
        self.in_transit.remove(offset.expect("message should be on its link"));
    }

    /// Drops all messages from and to this replica.
    pub(crate) fn partition(&mut self, id: ReplicaId) {
        self.in_transit.retain(|envelope| {
            let (from, to) = envelope.link();
            from != id && to != id
        });
    }

    /// Sorts the messages whose order does not matter, so that equal states compare equal, and
    /// drops those that a joining host would ignore.
    pub(crate) fn normalize(&mut self) {
        let now = self.now;
        let replicas = &self.replicas;
        for in_transit in [&mut self.in_transit, &mut self.delayed] {
            in_transit.retain(|envelope| !replicas[Self::offset(envelope.link().1)].0.is_joining);
        }
        self.in_transit.sort_by_key(Envelope::link);
        self.delayed.sort_by_key(|envelope| envelope.key(now));
    }

    fn key(&self) -> (impl Iterator<Item = u64>, impl Iterator<Item = (u64, u64)>) {
        let replicas = self.replicas.iter().map(|(_, fingerprint)| *fingerprint);
        let in_transit = self.in_transit.iter().chain(&self.delayed);
        let in_transit = in_transit.map(|envelope| envelope.key(self.now));
        (replicas, in_transit)
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        let ours = self.key();
        let theirs = other.key();
        self.delayed.len() == other.delayed.len()
            && ours.0.eq(theirs.0)
            && ours.1.eq(theirs.1)
            && (&self.history, self.budget, self.violation)
                == (&other.history, other.budget, other.violation)
    }
}

impl Eq for State {}

impl Hash for State {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let (replicas, in_transit) = self.key();
        replicas.for_each(|fingerprint| fingerprint.hash(state));
        in_transit.for_each(|key| key.hash(state));
        (self.delayed.len(), &self.history, self.budget, self.violation).hash(state);
    }
}
