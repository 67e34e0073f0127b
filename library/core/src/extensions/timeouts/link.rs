//! The leader's measurements of the links to its followers.

use core::cmp::Reverse;
use core::time::Duration;

use super::estimator::{Estimator, ROUND_TRIPS};
use crate::figure2::leader::{Peers, reached_by_quorum};
use crate::figure2::server::Server;
use crate::message::{Body, RequestHeader};
use crate::{Entry, Instant, Message};

/// The number of election timeouts after which replication without progress counts as stalled.
pub(crate) const STALL_TIMEOUTS: u32 = 5;
/// The lowest supported bandwidth to a follower, in bytes per second.
const BANDWIDTH_MIN: u64 = 16 << 10;

/// The link to one follower. All times are on the leader's monotonic clock.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Link {
    pub(super) estimator: Estimator,
    /// See [`RequestHeader::transfer_allowance`].
    pub(super) allowance: Estimator,
    /// The arrival time of the follower's latest reply.
    pub(super) last_contact: Instant,
    /// The send time of the most recent request that the follower has replied to.
    pub(super) confirmed_at: Instant,
    /// The send time of the most recent request whose reply advanced the match index.
    pub(super) advanced_at: Option<Instant>,
    /// The time at which the match index last advanced or the follower reconnected.
    pub(super) progress_at: Instant,
    /// When the oldest data in flight would arrive at the lowest supported bandwidth. A follower
    /// acknowledges only whole messages, so it is assumed to make progress until then.
    pub(super) transfer_until: Instant,
    /// When data was first lost since the follower last made progress. Data that must still be
    /// resent an election timeout later gets no transfer time, because the link may drop all large
    /// messages.
    pub(super) lost_at: Option<Instant>,
}

impl Link {
    /// Creates a link to a follower that counts as being in contact at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self { last_contact: now, confirmed_at: now, progress_at: now, ..Self::default() }
    }

    /// Creates a link for a new leader, which starts from the estimate that it had as a candidate.
    pub(crate) fn with_estimate(server: &Server) -> Self {
        Self { estimator: Estimator::new(server.timeouts.estimate()), ..Self::new(server.now) }
    }

    /// Returns the link after the follower has restarted. Its round trips remain valid.
    pub(crate) fn after_restart(&self) -> Self {
        Self {
            estimator: self.estimator,
            last_contact: self.last_contact,
            ..Self::new(self.confirmed_at)
        }
    }

    /// Returns the header for a new request.
    pub(crate) fn next_header(&self, server: &mut Server) -> RequestHeader {
        RequestHeader {
            rpc_id: server.next_rpc_id(),
            sent_at: server.now,
            read_round: server.reads.latest_round(),
            timeout_estimate: self.estimator.estimate(),
            transfer_allowance: self.allowance.estimate(),
        }
    }

    /// Records a reply to a request that was sent at `sent_at`. Even a late reply is a contact.
    pub(crate) fn record_reply(&mut self, server: &Server, sent_at: Instant) {
        let now = server.now;
        if !self.is_in_contact(server) {
            // The follower has just reconnected, so give it time to make progress.
            self.progress_at = now;
            self.lost_at = None;
        }
        self.estimator.skip_first_round_trip(now);
        // Measure only a reply to the newest request so far. A reply to an older request has waited
        // for the follower's disk, so its delay is not a round-trip time.
        if sent_at > self.confirmed_at {
            self.estimator.raise(now, sent_at, server.config.timing);
            self.estimator.lower(now, sent_at, sent_at - self.confirmed_at);
            // The data in flight accounts for at most its remaining transfer time.
            let transfer_delay = self.estimator.estimate().min(self.transfer_until - now);
            self.allowance.adopt(transfer_delay, sent_at - self.confirmed_at);
            self.confirmed_at = sent_at;
        }
        self.last_contact = now;
    }

    /// Records that `bytes` were sent while no other data was in flight.
    pub(crate) fn begin_transfer(&mut self, server: &Server, bytes: usize) {
        let now = server.now;
        let timeout = self.timeout(server);
        if self.lost_at.is_none_or(|lost_at| now < lost_at + timeout) {
            self.transfer_until = now + transfer_time(bytes);
        }
    }

    /// Records that the follower has received data, and that `bytes` are the next to arrive.
    pub(crate) fn continue_transfer(&mut self, server: &Server, bytes: usize) {
        self.lost_at = None;
        self.transfer_until = server.now + transfer_time(bytes);
    }

    /// Records that a request that was sent at `sent_at` has advanced the match index.
    pub(crate) fn record_advance(&mut self, server: &Server, sent_at: Instant, next_bytes: usize) {
        self.advanced_at = self.advanced_at.max(Some(sent_at));
        self.progress_at = server.now;
        self.continue_transfer(server, next_bytes);
    }

    /// Records that recent messages may have been lost.
    pub(crate) fn record_loss(&mut self, server: &Server, is_data_in_flight: bool) {
        let now = server.now;
        if is_data_in_flight {
            self.lost_at.get_or_insert(now);
        }
        self.transfer_until = self.transfer_until.min(now);
    }

    /// Returns the follower's effective election timeout.
    pub(crate) fn timeout(&self, server: &Server) -> Duration {
        self.estimator.timeout(server.config.timing)
    }

    /// Returns the recent maximum of the round-trip time.
    pub(crate) fn round_trip(&self) -> Duration {
        self.estimator.estimate() / ROUND_TRIPS
    }

    /// Returns whether the follower has replied within the last election timeout.
    pub(crate) fn is_in_contact(&self, server: &Server) -> bool {
        server.now < self.last_contact + self.timeout(server)
    }

    /// Returns whether the follower is in contact, or a transfer may explain its silence. A large
    /// message can fill a router's queue, which then drops the heartbeats.
    fn may_be_reachable(&self, server: &Server) -> bool {
        let limit = self.last_contact + STALL_TIMEOUTS * self.timeout(server);
        self.is_in_contact(server) || server.now < self.transfer_until.min(limit)
    }

    /// Returns whether the follower has made no progress for a long time.
    pub(crate) fn is_stalled(&self, server: &Server) -> bool {
        let since = self.progress_at.max(self.transfer_until);
        server.now >= since + STALL_TIMEOUTS * self.timeout(server)
    }

    /// Returns the last time at which the follower may have been receiving data.
    pub(crate) fn assumed_progress_at(&self) -> Instant {
        self.transfer_until.min(self.last_contact)
    }

    pub(crate) fn confirmed_at(&self) -> Instant {
        self.confirmed_at
    }

    pub(crate) fn advanced_at(&self) -> Option<Instant> {
        self.advanced_at
    }

    pub(crate) fn progress_at(&self) -> Instant {
        self.progress_at
    }

    pub(crate) fn transfer_until(&self) -> Instant {
        self.transfer_until
    }
}

/// Raises the timeouts, once per term, if large entries arrive from an earlier leader. They may
/// have filled a queue and delayed its heartbeats, which would recur when they are proposed again.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct LateEntries {
    has_raised: bool,
}

impl LateEntries {
    pub(crate) fn detect(&mut self, server: &Server, peers: &mut Peers, message: &Message) {
        let Body::AppendEntries(request) = &message.body else {
            return;
        };
        if message.term() >= server.current_term || self.has_raised {
            return;
        }
        let bytes = request.entries.iter().map(Entry::bytes).sum();
        if transfer_time(bytes) > server.election_timeout() {
            self.has_raised = true;
            // Any follower may be the next leader, so all of them need the longest timeout.
            let estimates = peers.values().map(|peer| peer.link.estimator.estimate());
            let longest = estimates.max().unwrap_or_default();
            for link in peers.values_mut().map(|peer| &mut peer.link) {
                link.estimator.raise_to_double(longest, server.config.timing);
                link.allowance = link.estimator;
            }
        }
    }
}

/// Excludes a pause of this process from the round-trip times. A running leader has an input in
/// every heartbeat interval, so a gap of an election timeout is not caused by the network.
pub(crate) fn detect_pause(server: &Server, peers: &mut Peers, now: Instant) {
    if now >= server.now + server.config.timing.election {
        for peer in peers.values_mut() {
            peer.link.estimator.skip_round_trip(now);
        }
    }
}

/// Returns the estimate for the nearest quorum that may be reachable, or `None` if there is none.
pub(crate) fn estimate_for_quorum(server: &Server, peers: &Peers) -> Option<Duration> {
    // A quorum selects the highest values, so reverse the order. `None` is the lowest value.
    let nearest = reached_by_quorum(server, peers, Some(Reverse(Duration::ZERO)), |peer| {
        let estimate = Reverse(peer.link.estimator.estimate());
        peer.link.may_be_reachable(server).then_some(estimate)
    });
    nearest.map(|Reverse(estimate)| estimate)
}

/// Returns the time that `bytes` take at the lowest supported bandwidth.
fn transfer_time(bytes: usize) -> Duration {
    Duration::from_nanos(bytes as u64 * (1_000_000_000 / BANDWIDTH_MIN))
}
