//! Moves leadership to a voter that would have been clearly faster for several seconds.
//!
//! A member's *latency* is the sum of its round trip to a majority, its sync lag and its apply lag.
//! A member is *slow* if its median latency exceeds twice the maximum latency of another voter,
//! which that voter reports in its pings. Because the median is compared with the maximum, members
//! that are equally erratic rarely trade leadership.

mod round_trips;
mod samples;

use std::cmp::Reverse;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use littleraft_core::{Input, Instant, Member, Now, Raft, ReplicaId, State};

use self::round_trips::RoundTrips;
use self::samples::{INFINITE, Lag, Samples, WINDOW};
use crate::status::Event;
use crate::status::event::detail::Detail;

/// The minimum time between two samples. Pings are more frequent while a member is missing.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(750);
/// The number of samples that limit a follower's election timeout.
const TIMEOUT_SAMPLES: usize = 3;
/// A difference below the election timeout divided by this (20 ms by default) is ignored.
const MARGIN_DIVISOR: u32 = 20;
/// The time from an election or a membership change to the next transfer, which renews all samples.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(WINDOW as u64);
const BACKOFF_MIN: Duration = Duration::from_secs(30);
const BACKOFF_MAX: Duration = BACKOFF_MIN.saturating_mul(32);
/// How long the encoding of a snapshot does not count as apply lag. It may be deadlocked.
const ENCODING_MAX: Duration = Duration::from_secs(60);

/// The measurements of one replica, and the state of its decision.
#[derive(Default)]
pub(crate) struct SlowLeaderDetector {
    pub(crate) round_trips: RoundTrips,
    sync: Lag,
    apply: Lag,
    reported_latency: Option<Duration>,
    /// Set by the applier while it encodes a snapshot, which every member does in turn.
    pub(crate) is_encoding: Arc<AtomicBool>,
    /// When that flag was last found to be clear.
    not_encoding_at: Instant,
    next_sample: Instant,
    /// The commit index at the previous sample, which a successor must have reached.
    committed: u64,
    members_version: u64,
    no_transfer_before: Instant,
    backoff: Option<BackoffPeriod>,
}

/// The period in which a replica keeps reporting the latency that cost it the leadership, because
/// it may be slow only while it leads.
#[derive(Clone, Copy)]
struct BackoffPeriod {
    latency: Duration,
    duration: Duration,
    until: Instant,
}

impl SlowLeaderDetector {
    /// Returns the latency for this replica's pings, in nanoseconds.
    pub(crate) fn reported_latency(&self) -> Option<u64> {
        self.reported_latency.map(|latency| latency.as_nanos() as u64)
    }

    /// Tracks the progress of the disk and the state machine.
    pub(crate) fn observe(&mut self, now: Instant, raft: &Raft) {
        let mut applicable = raft.commit_index().min(raft.durable_index());
        if !self.is_encoding.load(Ordering::Relaxed) {
            self.not_encoding_at = now;
        } else if now < self.not_encoding_at + ENCODING_MAX {
            applicable = 0;
        }
        self.sync.observe(now, raft.durable_index(), raft.last().index);
        self.apply.observe(now, raft.last_applied(), applicable);
    }

    pub(crate) fn handle_leader_change(&mut self, now: Now, raft: &mut Raft) {
        self.no_transfer_before = now.monotonic + TRANSFER_INTERVAL;
        self.limit_timeout(now, raft);
    }

    /// Takes a sample if one is due. Returns an event if a leadership transfer has started.
    pub(crate) fn check(&mut self, now: Now, raft: &mut Raft) -> Option<Event> {
        if now.monotonic < self.next_sample {
            return None;
        }
        self.next_sample = now.monotonic + SAMPLE_INTERVAL_MIN;
        self.round_trips.sample(now.monotonic, raft);
        self.sync.sample(now.monotonic);
        self.apply.sample(now.monotonic);
        self.limit_timeout(now, raft);

        let backoff = self.backoff.filter(|backoff| now.monotonic < backoff.until);
        let highest = self.latency(raft, |samples| samples.max_of_last(WINDOW));
        let highest = backoff.map_or(highest, |backoff| highest.max(backoff.latency));
        let could_lead = raft.is_eligible_to_lead() && !self.is_encoding.load(Ordering::Relaxed);
        self.reported_latency = could_lead.then_some(highest);

        // The other members' latencies may still refer to the previous quorum.
        let version = raft.membership().version;
        if mem::replace(&mut self.members_version, version) != version {
            self.no_transfer_before = now.monotonic + TRANSFER_INTERVAL;
        }
        let leads = raft.state() == State::Leader;
        let median = self.latency(raft, Samples::median);
        // A follower is judged by its maximum, so that leadership avoids an erratic one.
        let faster = self.faster_voter(raft, if leads { median } else { highest });
        self.committed = raft.commit_index();
        raft.step(now, Input::Slow(faster.is_some() || backoff.is_some()));
        let successor = faster.filter(|_| leads && now.monotonic >= self.no_transfer_before)?;
        Some(self.transfer(now, raft, successor, median))
    }

    fn limit_timeout(&self, now: Now, raft: &mut Raft) {
        let recent = |samples: &Samples| samples.max_of_last(TIMEOUT_SAMPLES);
        let round_trip = self.round_trips.quorum_round_trip(raft, raft.leader(), recent);
        // An ineligible replica has no limit, because it would only return the leadership.
        let limit = raft.is_eligible_to_lead().then_some(round_trip);
        raft.step(now, Input::PeerRoundTrip(limit));
    }

    /// Returns a statistic of this replica's latency. The apply lag counts only beyond an election
    /// timeout, because a short backlog is normal under load, and does not delay commits.
    fn latency(&self, raft: &Raft, statistic: fn(&Samples) -> Duration) -> Duration {
        let apply_lag =
            statistic(&self.apply.samples).saturating_sub(raft.config().timing.election);
        let round_trip = self.round_trips.quorum_round_trip(raft, None, statistic);
        INFINITE.min(round_trip + statistic(&self.sync.samples) + apply_lag)
    }

    /// Returns the voter with the highest priority among those that are clearly faster than `own`.
    fn faster_voter(&self, raft: &Raft, own: Duration) -> Option<ReplicaId> {
        let membership = raft.membership();
        let priority = membership.member(raft.config().id.replica)?.priority;
        let distance = self.round_trips.quorum_round_trip(raft, None, Samples::min);
        let margin = raft.config().timing.election / MARGIN_DIVISOR;
        let rank = |member: &Member| {
            let latency = self.round_trips.latency(member.member_id())?;
            // A distant member is healthy, so its priority takes precedence.
            let is_preferred = priority > member.priority;
            let baseline = if is_preferred { latency.max(distance) } else { latency };
            let is_faster = own.saturating_sub(margin) / 2 > baseline;
            let rank = (member.priority, Reverse(latency), member.id);
            (is_faster && self.could_take_over(raft, member)).then_some(rank)
        };
        let (.., best) = membership.members.iter().filter_map(rank).max()?;
        Some(best)
    }

    /// A transfer blocks proposals until its target has caught up, which only the leader can check.
    fn could_take_over(&self, raft: &Raft, member: &Member) -> bool {
        let id = member.member_id();
        let mut followers = raft.followers();
        let is_caught_up =
            followers.any(|peer| peer.id == id && peer.match_index >= self.committed);
        raft.membership().may_lead(id) && (is_caught_up || raft.state() != State::Leader)
    }

    fn transfer(
        &mut self,
        now: Now,
        raft: &mut Raft,
        successor: ReplicaId,
        latency: Duration,
    ) -> Event {
        let previous = self.backoff.filter(|last| now.monotonic < last.until + BACKOFF_MAX);
        let duration = previous.map_or(BACKOFF_MIN, |last| BACKOFF_MAX.min(2 * last.duration));
        self.backoff = Some(BackoffPeriod { latency, duration, until: now.monotonic + duration });
        // The transfer may fail, and each attempt blocks proposals.
        self.no_transfer_before = now.monotonic + duration / 3;
        raft.step(now, Input::TransferToFaster(successor));
        let round_trip = self.round_trips.quorum_round_trip(raft, None, Samples::median);
        Detail::SlowLeader {
            round_trip,
            sync_lag: self.sync.samples.median(),
            apply_lag: self.apply.samples.median(),
            successor,
        }
        .into()
    }
}
