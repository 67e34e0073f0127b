//! Lease reads, which need no round of heartbeats (thesis §6.4.1).
//!
//! With each reply, a follower promises not to vote for another candidate for a limited time. While
//! the promises of a quorum are valid, no other leader can exist. This is the only part of the
//! algorithm whose safety depends on clocks; see [`Leases`].

use core::time::Duration;

use crate::config::ELECTION_MAX;
use crate::figure2::leader::{Peers, reached_by_quorum};
use crate::figure2::server::Server;
use crate::{Instant, Leases};

/// A follower's promise to vote only for the target of a leadership transfer.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Promise {
    pub(super) until: Instant,
}

impl Promise {
    /// Assumes the longest promise, because the replica may have made one before it restarted.
    pub(crate) fn at_startup(server: &Server) -> Self {
        let until = server.now + max_promise(server);
        Self { until }
    }

    /// Extends the promise for a reply to the leader, and returns its duration.
    pub(crate) fn extend(&mut self, server: &Server) -> Duration {
        let duration = max_promise(server).min(server.config.timing.election);
        self.until = self.until.max(server.now + duration);
        duration
    }

    pub(crate) fn is_binding(&self, server: &Server) -> bool {
        server.now < self.until
    }

    /// Returns the earliest time from now on at which the promise is not binding.
    pub(crate) fn expires_at(&self, server: &Server) -> Instant {
        self.until.max(server.now)
    }
}

/// The leader's view of one follower's promise.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Lease {
    /// The time at which the promise expires, on the leader's clock.
    pub(super) until: Instant,
}

impl Lease {
    /// Records the `promise` in the reply to a request that was sent at `sent_at`.
    pub(crate) fn extend(&mut self, server: &Server, sent_at: Instant, promise: Duration) {
        if let Some(Leases { drift, .. }) = server.config.leases {
            // A lease counts from the send time, because the reply may have been delayed.
            let promised_until = sent_at + promise.min(max_promise(server));
            self.until = self.until.max(promised_until - drift);
        }
    }
}

/// Returns whether the promises of a quorum are still valid.
pub(crate) fn is_held(server: &Server, peers: &Peers) -> bool {
    server.config.leases.is_some()
        && server.now < reached_by_quorum(server, peers, Instant::MAX, |peer| peer.lease.until)
}

/// Returns the longest possible promise, which never exceeds an election timeout.
fn max_promise(server: &Server) -> Duration {
    let leases = server.config.leases;
    leases.map_or(Duration::ZERO, |leases| leases.max_duration.min(ELECTION_MAX))
}
