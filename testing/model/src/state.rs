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
    pub(crate) letters: Vec<Envelope>,
    /// The delayed messages.
    pub(crate) stragglers: Vec<Envelope>,
    pub(crate) known: Arc<History>,
    /// The number of events of each kind that may still happen.
    pub(crate) left: Bounds,
    /// The invariant that was violated, if any. A state that violates an invariant has no
    /// successors.
    pub(crate) broken: Option<Invariant>,
}

impl State {
    pub(crate) fn place(id: ReplicaId) -> usize {
        id.0 as usize - 1
    }

    pub(crate) fn replica(&self, id: ReplicaId) -> &Replica {
        &self.replicas[Self::place(id)].0
    }

    /// Returns the oldest message of each link.
    pub(crate) fn heads(&self) -> impl Iterator<Item = &Envelope> {
        let links = self
            .letters
            .chunk_by(|one, other| one.link() == other.link());
        links.filter_map(|link| link.first())
    }

    /// Removes a message from its link.
    pub(crate) fn take_off(&mut self, letter: &Envelope) {
        let place = self
            .letters
            .iter()
            .position(|other| other.link() == letter.link());
        self.letters
            .remove(place.expect("message should be on its link"));
    }

    /// Drops all messages from and to this replica.
    pub(crate) fn cut_off(&mut self, id: ReplicaId) {
        self.letters.retain(|letter| {
            let (from, to) = letter.link();
            from != id && to != id
        });
    }

    /// Sorts the messages whose order does not matter, so that equal states compare equal, and drops
    /// those that a joining host would ignore.
    pub(crate) fn tidy(&mut self) {
        let now = self.now;
        let replicas = &self.replicas;
        for letters in [&mut self.letters, &mut self.stragglers] {
            letters.retain(|letter| !replicas[Self::place(letter.link().1)].0.is_joining);
        }
        self.letters.sort_by_key(Envelope::link);
        self.stragglers.sort_by_key(|letter| letter.key(now));
    }

    fn key(&self) -> (impl Iterator<Item = u64>, impl Iterator<Item = (u64, u64)>) {
        let replicas = self.replicas.iter().map(|(_, fingerprint)| *fingerprint);
        let letters = self.letters.iter().chain(&self.stragglers);
        let letters = letters.map(|letter| letter.key(self.now));
        (replicas, letters)
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        let ours = self.key();
        let theirs = other.key();
        self.stragglers.len() == other.stragglers.len()
            && ours.0.eq(theirs.0)
            && ours.1.eq(theirs.1)
            && (&self.known, self.left, self.broken) == (&other.known, other.left, other.broken)
    }
}

impl Eq for State {}

impl Hash for State {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let (replicas, letters) = self.key();
        replicas.for_each(|fingerprint| fingerprint.hash(state));
        letters.for_each(|key| key.hash(state));
        (self.stragglers.len(), &self.known, self.left, self.broken).hash(state);
    }
}
