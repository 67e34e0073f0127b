//! Tracks the latest time at which the applied state was up to date, for the age of stale reads.

use littleraft_core::{Instant, Raft};

#[derive(Default)]
pub(super) struct Freshness {
    /// The time of a contact with the cluster, before which all committed entries are applied.
    pub(super) complete_at: Option<Instant>,
    /// An earlier contact, because a replica under load may never reach the latest one.
    pending: Option<Contact>,
}

/// A contact with the cluster, with the leader's commit index and term.
#[derive(Clone, Copy)]
struct Contact {
    at: Instant,
    committed: u64,
    term: u64,
}

impl Freshness {
    pub(super) fn update(&mut self, raft: &Raft, leader_commit: u64) {
        let committed = leader_commit.max(raft.commit_index());
        let latest = Contact { at: raft.last_contact(), committed, term: raft.term() };
        // A leader's commit index may be too low until an entry of its term is committed (Raft §8).
        let applied = raft.last_applied();
        let is_applied = |contact: &Contact| {
            applied >= contact.committed && raft.term_at(applied) >= Some(contact.term)
        };
        if let Some(contact) = [Some(latest), self.pending].into_iter().flatten().find(is_applied) {
            self.complete_at = Some(contact.at);
            self.pending = None;
        } else {
            self.pending.get_or_insert(latest);
        }
    }
}
