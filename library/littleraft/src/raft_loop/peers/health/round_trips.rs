//! The round trips to the other members, as measured by pings.

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft_core::message::Ping;
use littleraft_core::{Instant, MemberId, Raft};

use super::samples::{INFINITE, Samples};

/// The silence after which a member's reported latency is outdated.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The time that a large message (32 KiB or more) takes at the lowest supported bandwidth.
const LARGE_TRANSFER: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct RoundTrips(BTreeMap<MemberId, RoundTrip>);

#[derive(Default)]
struct RoundTrip {
    round_trips: Samples,
    /// The latest round trip of this replica's pings.
    measured: Duration,
    /// The same for the peer's pings. A throttled process cannot observe its own pauses, because it
    /// sends pings only while it runs.
    reported: Duration,
    /// The time of the first ping since the last reply.
    waiting_since: Option<Instant>,
    /// See [`Ping::latency`].
    latency: Option<Duration>,
}

impl RoundTrips {
    /// Records a ping, and returns the round trip to report in it.
    pub(crate) fn record_ping(&mut self, now: Instant, to: MemberId) -> Duration {
        let link = self.0.entry(to).or_default();
        link.waiting_since.get_or_insert(now);
        link.measured
    }

    pub(crate) fn handle_ping(&mut self, from: MemberId, ping: &Ping) {
        if let Some(link) = self.0.get_mut(&from) {
            link.reported = ping.round_trip;
            link.latency = ping.latency.map(Duration::from_nanos);
        }
    }

    /// Records the reply to a ping, and returns its round trip.
    pub(crate) fn handle_pong(
        &mut self,
        now: Instant,
        from: MemberId,
        ping: &Ping,
    ) -> Option<Duration> {
        let link = self.0.get_mut(&from).filter(|_| ping.sent <= now)?;
        link.measured = now - ping.sent;
        link.waiting_since = None;
        Some(link.measured)
    }

    pub(super) fn sample(&mut self, now: Instant, raft: &Raft) {
        self.0.retain(|id, _| raft.membership().contains(*id));
        // Large messages would fill the queues of any leader, so they must not raise the samples.
        let is_busy = raft.followers().any(|peer| peer.transfer_until > now + LARGE_TRANSFER);
        for link in self.0.values_mut() {
            let silence = link.waiting_since.map_or(Duration::ZERO, |since| now - since);
            link.measured = link.measured.max(silence);
            if silence > SILENCE_MAX {
                link.latency = None;
            }
            let mut sample = link.measured.max(link.reported);
            if is_busy {
                sample = sample.min(link.round_trips.median());
            }
            link.round_trips.push(sample);
        }
    }

    /// Returns the latency that a member has reported, if it could lead.
    pub(super) fn latency(&self, id: MemberId) -> Option<Duration> {
        self.0.get(&id)?.latency
    }

    /// Returns a statistic of the round trips to the nearest quorum without the `excluded` peer.
    pub(super) fn quorum_round_trip(
        &self,
        raft: &Raft,
        excluded: Option<MemberId>,
        statistic: impl Fn(&Samples) -> Duration,
    ) -> Duration {
        let round_trip = |id| match self.0.get(&id) {
            _ if id == raft.config().id => Duration::ZERO,
            Some(link) if Some(id) != excluded => statistic(&link.round_trips),
            _ => INFINITE,
        };
        // A quorum selects the highest values, so reverse the order of the round trips.
        INFINITE - raft.membership().reached_by_quorum(|id| INFINITE - round_trip(id))
    }
}
