//! The conditions under which hosts run: the speed of their work and of their links.

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft::internal::Work;
use littleraft::transport::MessageClass;

use crate::internal::network::{BandwidthLimit, Network};
use crate::internal::random::Random;

const MIN_LATENCY_NANOS: u64 = 100_000;
const MAX_LATENCY_NANOS: u64 = 2_000_000;
/// The time for which a transfer can delay a heartbeat on a link with limited bandwidth.
pub(super) const QUEUE_NANOS: u64 = 20_000_000;
/// The usual limit for the duration of a sync or a commit. Because they take time, a crash can
/// interrupt them.
const WRITE_MAX_MILLIS: u64 = 3;
/// The limit for all durations, which keeps their sums from overflowing.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The faults that slow hosts or links down, or separate them.
#[derive(Default)]
pub(super) struct Conditions {
    pub(super) network: Network,
    /// The additional latency of each link, by sender and recipient.
    pub(super) link_delays: BTreeMap<(u64, u64), Duration>,
    /// The same for all links of a host.
    pub(super) host_delays: BTreeMap<u64, Duration>,
    pub(super) bandwidth_limits: BTreeMap<(u64, u64), BandwidthLimit>,
    /// The additional duration of each host's work.
    pub(super) slowdowns: BTreeMap<(u64, Work), Duration>,
}

impl Conditions {
    /// Returns the arrival time of a message that is sent `now`, in nanoseconds.
    pub(super) fn arrival(
        &mut self,
        now: u64,
        link @ (from, to): (u64, u64),
        class: MessageClass,
        bytes: usize,
        random: &mut Random,
    ) -> u64 {
        let of_hosts = self.host_delays.get(&from).max(self.host_delays.get(&to));
        let delays = of_hosts.into_iter().chain(self.link_delays.get(&link));
        let delay: u64 = delays.map(|delay| FOREVER.min(*delay).as_nanos() as u64).sum();
        if let Some(bandwidth) = self.bandwidth_limits.get_mut(&link) {
            return bandwidth.transmit(now, class, bytes) + delay + MAX_LATENCY_NANOS;
        }
        let latency = random.between(MIN_LATENCY_NANOS, MAX_LATENCY_NANOS);
        self.network.keep_order(link, now + delay + latency)
    }

    /// Returns the duration of a host's work, which takes `usual` without a fault.
    pub(super) fn duration(
        &self,
        host: u64,
        work: Work,
        usual: Option<Duration>,
        random: &mut Random,
    ) -> Duration {
        let usual = usual.unwrap_or_else(|| match work {
            Work::Sync | Work::Commit => Duration::from_millis(random.between(1, WRITE_MAX_MILLIS)),
            _ => Duration::ZERO,
        });
        let extra = self.slowdowns.get(&(host, work)).copied().unwrap_or_default();
        usual.min(FOREVER) + extra.min(FOREVER)
    }

    /// Ends all faults.
    pub(super) fn clear(&mut self) {
        self.network.cut.clear();
        self.network.forget_order();
        self.link_delays.clear();
        self.host_delays.clear();
        self.bandwidth_limits.clear();
        self.slowdowns.clear();
    }
}
