//! The round trips to the other members, as measured by pings. Times are in nanoseconds.

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft_core::message::Ping;
use littleraft_core::{MemberId, Raft};

use super::samples::Samples;
use crate::runtime::time::SECOND;

/// The silence after which a member's reported latency is outdated.
const SILENCE_MAX: u64 = 3 * SECOND;
/// The time that a large message (32 KiB or more) takes at the lowest supported bandwidth.
const LARGE_TRANSFER: u64 = 2 * SECOND;

#[derive(Default)]
pub(crate) struct RoundTrips(BTreeMap<MemberId, RoundTrip>);

#[derive(Default)]
struct RoundTrip {
    round_trips: Samples,
    /// The latest round trip of this replica's pings.
    measured: u64,
    /// The same for the peer's pings. A throttled process cannot observe its own pauses, because it
    /// sends pings only while it runs.
    reported: u64,
    /// The time of the first ping since the last reply.
    waiting_since: Option<u64>,
    /// See [`Ping::latency`].
    latency: Option<u64>,
}

impl RoundTrips {
    /// Records a ping, and returns the round trip to report in it.
    pub(crate) fn record_ping(&mut self, now: u64, to: MemberId) -> u64 {
        let link = self.0.entry(to).or_default();
        link.waiting_since.get_or_insert(now);
        link.measured
    }

    pub(crate) fn handle_ping(&mut self, from: MemberId, ping: &Ping) {
        if let Some(link) = self.0.get_mut(&from) {
            link.reported = ping.round_trip;
            link.latency = ping.latency;
        }
    }

    /// Records the reply to a ping, and returns its round trip.
    pub(crate) fn handle_pong(
        &mut self,
        now: u64,
        from: MemberId,
        ping: &Ping,
    ) -> Option<Duration> {
        let link = self.0.get_mut(&from)?;
        link.measured = now.checked_sub(ping.sent)?;
        link.waiting_since = None;
        Some(Duration::from_nanos(link.measured))
    }

    pub(super) fn sample(&mut self, now: u64, raft: &Raft) {
        self.0.retain(|id, _| raft.membership().contains(*id));
        // Large messages would fill the queues of any leader, so they must not raise the samples.
        let is_busy = raft.followers().any(|peer| peer.transfer_until > now + LARGE_TRANSFER);
        for link in self.0.values_mut() {
            let silence = link.waiting_since.map_or(0, |since| now - since);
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
    pub(super) fn latency(&self, id: MemberId) -> Option<u64> {
        self.0.get(&id)?.latency
    }

    /// Returns a statistic of the round trips to the nearest quorum without the `excluded` peer.
    pub(super) fn quorum_round_trip(
        &self,
        raft: &Raft,
        excluded: Option<MemberId>,
        statistic: impl Fn(&Samples) -> u64,
    ) -> u64 {
        let round_trip = |id| match self.0.get(&id) {
            _ if id == raft.config().id => 0,
            Some(link) if Some(id) != excluded => statistic(&link.round_trips),
            _ => u64::MAX,
        };
        // A quorum selects the highest values, so negate the round trips.
        !raft.membership().reached_by_quorum(|id| !round_trip(id))
    }
}
