//! Decides whether a follower has caught up (thesis §4.2.1).
//!
//! Under steady writes, a follower never has the leader's entire log. Replication is therefore
//! divided into *rounds*, each of which covers the entries that the leader had at its start. A
//! follower has caught up if it completes a round within its election timeout.

use crate::figure2::leader::{Peers, Progress};
use crate::figure2::server::Server;
use crate::{Index, Instant, MemberId};

/// The current round of one follower.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Round {
    /// The index that completes this round.
    target: Index,
    pub(super) deadline: Instant,
    /// The target of the previous round, if the follower reached it in time.
    completed: Option<Index>,
}

impl Round {
    /// Returns a first round, which ends at the next heartbeat.
    pub(crate) fn new(target: Index) -> Self {
        Self { target, ..Self::default() }
    }
}

/// Starts the next round for each follower whose round is complete or has timed out.
pub(crate) fn advance_rounds(server: &Server, peers: &mut Peers) {
    let now = server.now;
    for peer in peers.values_mut() {
        let is_complete = peer.match_index >= peer.catch_up.target;
        if is_complete || now >= peer.catch_up.deadline {
            peer.catch_up = Round {
                target: server.log.last_index(),
                deadline: now + peer.link.timeout(server),
                completed: is_complete.then_some(peer.catch_up.target),
            };
        }
    }
}

impl Progress {
    /// Returns whether the follower is in contact, and has completed this or the previous round.
    pub(crate) fn is_caught_up(&self, server: &Server) -> bool {
        let required = self.catch_up.completed.unwrap_or(self.catch_up.target);
        self.match_index >= required && self.link.is_in_contact(server)
    }
}

/// Returns whether a member has caught up, and has persisted all entries up to `index`.
pub(crate) fn has_caught_up(server: &Server, peers: &Peers, id: MemberId, index: Index) -> bool {
    let is_ready = |peer: &Progress| peer.is_caught_up(server) && peer.match_index >= index;
    id == server.config.id || peers.get(&id).is_some_and(is_ready)
}
