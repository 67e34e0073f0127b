//! Adaptive timeouts: the election timeout follows the network. Safety never depends on it.
//!
//! The leader keeps one estimate per follower ([`Link`]) and sends it with each request, so a
//! distant member does not affect the timeouts of the others. A replica without a leader measures
//! the replies to its vote requests. Only late messages raise an estimate, and silence never does.
//!
//! A leader must not set the timeout by which it is judged, so a follower limits that estimate to
//! what its round trips to the *other* voters require. Only large messages may exceed the limit.
//!
//! After a reported crash of the leader, or of a replica that was about to lead, the timeout only
//! has to cover an election.

mod estimator;
pub(super) mod fingerprint;
mod link;
mod source;

use core::time::Duration;

pub(crate) use estimator::TIMEOUT_MAX;
pub(crate) use link::{LateEntries, Link, STALL_TIMEOUTS, detect_pause, estimate_for_quorum};
pub(crate) use source::TimingSource;

use crate::figure2::server::Server;
use crate::message::{RequestHeader, RequestVoteReply};
use crate::time::nanos;
use crate::{Instant, MemberId, Timing};
use estimator::{Estimator, ROUND_TRIPS};

/// The maximum number of times that the election timeout doubles. The limit lets replicas elect a
/// leader quickly after a long partition.
const DOUBLINGS_MAX: u32 = 2;
/// The factor by which the configured election timeout is reduced after a reported crash.
const CRASH_SPEEDUP: u64 = 10;
/// The same factor for the delay of the first candidate, which is 2 ms by default.
const DETECTION_SPEEDUP: u32 = 200;

/// This replica's election timeout.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Timeouts {
    /// The delay to the leader or, on the leader, to a quorum.
    estimator: Estimator,
    /// See [`Input::PeerRoundTrip`](crate::Input::PeerRoundTrip).
    peer_round_trip: Option<Duration>,
    /// The number of term changes since there was last a leader.
    leaderless_terms: u32,
    /// The peer that has crashed, and the time until which elections are retried quickly.
    crash: Option<(MemberId, Instant)>,
    /// The time at which this replica first knew a leader.
    first_leader_at: Option<Instant>,
}

impl Timeouts {
    pub(crate) fn record_new_term(&mut self) {
        self.leaderless_terms = self.leaderless_terms.saturating_add(1);
    }

    pub(crate) fn record_leader(&mut self, now: Instant) {
        self.first_leader_at.get_or_insert(now);
        self.leaderless_terms = 0;
        self.crash = None;
    }

    /// Records a request from the leader. `newest` is its header unless it was overtaken, and
    /// `elapsed` is the time since the previous request.
    pub(crate) fn follow_leader(
        &mut self,
        newest: Option<RequestHeader>,
        now: Instant,
        elapsed: Duration,
    ) {
        self.record_leader(now);
        if let Some(header) = newest {
            let round_trip = self.peer_round_trip.unwrap_or(Duration::MAX);
            self.estimator.adopt(header.timeout_estimate, elapsed);
            self.estimator.limit(round_trip, header.transfer_allowance);
        }
    }

    /// Adopts the estimate of a candidate, whose first heartbeat takes a round trip to arrive.
    pub(crate) fn follow_candidate(&mut self, estimate: Duration) {
        self.estimator.adopt(estimate, Duration::ZERO);
    }

    pub(crate) fn set_estimate(&mut self, estimate: Duration) {
        self.estimator = Estimator::new(estimate);
    }

    pub(crate) fn set_peer_round_trip(&mut self, round_trip: Option<Duration>) {
        self.peer_round_trip = round_trip;
    }

    /// Returns the timeout that the round trips require, which may be below the configured one.
    pub(crate) fn estimate(&self) -> Duration {
        self.estimator.estimate()
    }

    /// Returns the effective election timeout, which is at least the configured one.
    pub(crate) fn effective(&self, timing: Timing) -> Duration {
        self.with_backoff(self.estimator.timeout(timing))
    }

    /// Returns the peer whose crash was recorded recently.
    pub(crate) fn crashed_peer(&self, now: Instant) -> Option<MemberId> {
        let (peer, until) = self.crash?;
        (now < until).then_some(peer)
    }

    /// Returns whether the crash of `peer` was reported since there was last a leader.
    pub(crate) fn has_crashed(&self, peer: MemberId) -> bool {
        self.crash.is_some_and(|(crashed, _)| crashed == peer)
    }

    /// If several terms pass without a leader, elections are probably taking longer than the
    /// timeout, and candidates are interrupting each other. The timeout then doubles with each
    /// term.
    fn with_backoff(&self, timeout: Duration) -> Duration {
        let doublings = self.leaderless_terms.saturating_sub(1).min(DOUBLINGS_MAX);
        (timeout * 2u32.pow(doublings)).min(TIMEOUT_MAX).max(timeout)
    }
}

/// Returns the timeout for the election timer, which is shorter after a crash and at the start.
pub(crate) fn next_election(server: &Server, now: Instant) -> Duration {
    let (timeouts, timing) = (&server.timeouts, server.config.timing);
    let after_crash = Duration::from_nanos(nanos(timing.election).div_ceil(CRASH_SPEEDUP));
    match timeouts.crashed_peer(now).map(|_| after_crash).or(first_election(server)) {
        Some(minimum) => timeouts.with_backoff(timeouts.estimate().max(minimum)),
        None => timeouts.effective(timing),
    }
}

/// Returns [`Config::first_election`](crate::Config::first_election) while it applies.
fn first_election(server: &Server) -> Option<Duration> {
    let election = server.config.timing.election;
    let is_starting = server.timeouts.first_leader_at.is_none_or(|at| server.now < at + election);
    let first = server.config.first_election.filter(|_| is_starting && server.leader.is_none());
    first.map(|first| first.min(election))
}

/// Measures the round trip of a vote request, unless a leader was elected without waiting for it.
pub(crate) fn measure_vote(server: &mut Server, reply: &RequestVoteReply) {
    if server.leader.is_none() {
        // One late reply in a busy start must not undo the short timeout.
        let election = first_election(server).unwrap_or(server.config.timing.election);
        let timing = Timing { election, ..server.config.timing };
        server.timeouts.estimator.raise(server.now, reply.sent_at, timing);
    }
}

/// Shortens the election timeout after the crash of `peer`, until one timeout after `start`.
pub(crate) fn record_crash(server: &mut Server, peer: MemberId, start: Instant) {
    server.timeouts.crash = Some((peer, start + server.election_timeout()));
}

/// Schedules an election after the crash of a peer, at `start` or later. The voters take turns by
/// ID, one round trip apart, to avoid a split vote. The first one waits briefly for the others to
/// detect the crash.
pub(crate) fn schedule_early_election(server: &mut Server, crashed: MemberId, start: Instant) {
    record_crash(server, crashed, start);
    let members = server.membership();
    let timing = server.config.timing;
    let is_eligible = server.is_eligible_to_lead();
    let is_earlier = |id: &MemberId| {
        *id != crashed && members.may_lead(*id) && (*id < server.config.id || !is_eligible)
    };
    let rank = members.voting_ids().filter(is_earlier).count() as u32;
    let turn = next_election(server, start) / ROUND_TRIPS;
    let detection = timing.election / DETECTION_SPEEDUP;
    server.election_timer.start(start + detection + rank * turn);
}
