//! The invariants of one replica, which debug builds check after each step.
//!
//! No message may break them, even a forged one. The properties that concern several replicas
//! (Raft Figure 3) are checked by the simulator and the model checker.

use crate::figure2::leader::Leader;
use crate::figure2::server::{Server, ServerState};
use crate::{LogId, MemberId, Raft, Term};

/// The state before a step, as far as the invariants compare it with the state afterwards.
struct Before {
    term: Term,
    voted_for: Option<MemberId>,
    committed: LogId,
    /// The last entry, if the replica was the leader.
    last_as_leader: Option<LogId>,
}

impl Raft {
    /// Runs `step`, and checks the invariants in a debug build.
    pub(crate) fn checked<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        if !cfg!(debug_assertions) {
            return step(self);
        }
        let server = &self.server;
        let before = Before {
            term: server.current_term,
            voted_for: server.voted_for,
            committed: server.log.position_at(server.commit_index),
            last_as_leader: self.is_leader().then(|| server.log.last()),
        };
        let result = step(self);
        check_step(&before, &self.server);
        check_indexes(&self.server);
        if let ServerState::Leader(leader) = &self.state {
            check_leader(leader, &self.server);
        }
        result
    }
}

fn check_step(before: &Before, server: &Server) {
    let Before { term, voted_for, committed, last_as_leader } = *before;
    let retains =
        |entry: LogId| server.log.contains(entry) || entry.index() < server.log.base_index();
    assert!(server.current_term >= term, "the term fell from {term} to {}", server.current_term);
    let commit = server.commit_index;
    assert!(commit >= committed.index(), "the commit index fell from {committed} to {commit}");
    // Raft §5.4.
    assert!(retains(committed), "the committed entry {committed} was removed");
    if server.current_term == term {
        // Raft §5.2.
        assert!(voted_for.is_none() || server.voted_for == voted_for, "two votes in term {term}");
        // Raft Figure 3, Leader Append-Only.
        assert!(last_as_leader.is_none_or(retains), "the leader of term {term} removed an entry");
    }
}

fn check_indexes(server: &Server) {
    let Server { log, commit_index, last_applied, .. } = server;
    let last = log.last_index();
    for (names, indexes) in [
        ("snapshot <= committed <= last", [log.base_index(), *commit_index, last]),
        ("snapshot <= durable <= last", [log.base_index(), log.durable_index(), last]),
        ("applied <= committed <= last", [*last_applied, *commit_index, last]),
    ] {
        assert!(indexes.is_sorted(), "expected {names}, but found {indexes:?}");
    }
    let (cached, durable) = (log.cached_from(), log.durable_index());
    assert!(cached <= durable + 1, "the cache starts at {cached}, but only {durable} is durable");
    assert!(log.membership_index() <= last, "the membership is after the last entry {last}");
}

fn check_leader(leader: &Leader, server: &Server) {
    let (id, term, last) = (server.config.id, server.current_term, server.log.last());
    assert_eq!((server.leader, server.voted_for), (Some(id), Some(id)), "leader and vote");
    assert_eq!(server.election_timer.deadline, None, "the election timer of a leader");
    assert_eq!(last.term(), term, "the term of a leader's last entry");
    for (to, peer) in &leader.peers {
        let indexes = [peer.match_index + 1, peer.next_index, last.index() + 1];
        assert!(indexes.is_sorted(), "expected match < next <= last + 1 for {to:?}: {indexes:?}");
    }
}
