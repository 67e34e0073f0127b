//! Leadership priorities: the leader transfers leadership to a voter with a higher priority.

use crate::extensions::health::could_take_over;
use crate::figure2::leader::{Peers, Progress};
use crate::figure2::server::Server;
use crate::{Instant, Member, ReplicaId};

/// The number of election timeouts that a leader waits after its election and after each attempt,
/// because the preferred voter may be the previous leader, which has just failed.
const INTERVAL_TIMEOUTS: u32 = 10;

/// Limits how often a leader transfers leadership because of a priority.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Priorities {
    pub(super) no_transfer_before: Instant,
}

impl Priorities {
    pub(crate) fn new(server: &Server) -> Self {
        let interval = INTERVAL_TIMEOUTS * server.election_timeout();
        Self { no_transfer_before: server.now + interval }
    }

    /// Returns the voter with the highest priority above the leader's, if a transfer is due. The
    /// voter must be healthy and caught up.
    pub(crate) fn take_successor(&mut self, server: &Server, peers: &Peers) -> Option<ReplicaId> {
        if server.now < self.no_transfer_before {
            return None;
        }
        let membership = server.membership();
        let own = membership.member(server.config.id.replica);
        let own_priority = own.map_or(0, |member| member.priority);
        let is_better = |member: &&Member| {
            let id = member.member_id();
            let is_ready = |peer: &Progress| {
                could_take_over(server, id, peer)
                    && !peer.health.is_slow()
                    && peer.is_caught_up(server)
            };
            member.priority > own_priority && peers.get(&id).is_some_and(is_ready)
        };
        let better = membership.members.iter().filter(is_better);
        let best = better.max_by_key(|member| member.priority)?;
        *self = Self::new(server);
        Some(best.id)
    }
}
