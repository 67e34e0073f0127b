//! Tracks the latest time at which the applied state was up to date, for the age of stale reads.

use littleraft_core::{Instant, LogId, Raft};

#[derive(Default)]
pub(super) struct Freshness {
    /// The time of a contact with the cluster, before which all committed entries are applied.
    complete_at: Option<Instant>,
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

impl Contact {
    fn is_applied(&self, applied: LogId) -> bool {
        // A leader's commit index may be too low until an entry of its term is committed (Raft §8).
        applied.index >= self.committed && applied.term >= self.term
    }
}

impl Freshness {
    /// Returns when the state was last up to date. The applier may be ahead of the Raft loop.
    pub(super) fn complete_at(&self, applied: LogId) -> Option<Instant> {
        let reached = self.pending.filter(|contact| contact.is_applied(applied));
        reached.map(|contact| contact.at).or(self.complete_at)
    }

    pub(super) fn update(&mut self, raft: &Raft, leader_commit: u64) {
        let committed = leader_commit.max(raft.commit_index());
        let latest = Contact { at: raft.last_contact(), committed, term: raft.term() };
        let index = raft.last_applied();
        let applied = raft.term_at(index).map(|term| LogId::new(index, term));
        for contact in self.pending.take().into_iter().chain([latest]) {
            if applied.is_some_and(|applied| contact.is_applied(applied)) {
                (self.complete_at, self.pending) = (Some(contact.at), None);
            } else {
                self.pending.get_or_insert(contact);
            }
        }
    }
}
