//! Measures how slow a host is as a leader.
//!
//! A replica without groups detects a slow leader from its pings. A group pings too rarely for
//! that, so the hosts compare themselves instead. A host's *latency* is the median round-trip time
//! to its peers, plus the time of a sync. Each sample uses the fastest sync since the previous
//! sample, so that outliers don't count.

use std::collections::VecDeque;
use std::time::Duration;

use crate::transport::PeerStatus;

/// The number of samples in which a host must be slow in order to lose its leaders.
const MIN_SAMPLES: usize = 10;
/// The number of samples for which such a host receives no leaders, because it may be slow only
/// while it leads.
const MAX_SAMPLES: usize = 30;
/// The number of samples that outweigh an outlier.
const RECENT_SAMPLES: usize = 3;
/// A sync that spans samples is too slow to wait for others that confirm it.
const STALLED_SYNC: Duration = Duration::from_secs(1);
/// A smaller difference between two hosts is ignored.
const MARGIN: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Latency {
    /// Newest first.
    samples: VecDeque<Duration>,
    fastest_sync: Option<Duration>,
    /// The last sampled syncs, newest first.
    syncs: [Duration; RECENT_SAMPLES],
    samples_without_sync: usize,
}

impl Latency {
    pub(super) fn record_sync(&mut self, time: Duration) {
        self.fastest_sync = Some(self.fastest_sync.map_or(time, |fastest| fastest.min(time)));
    }

    pub(super) fn sample<'a>(&mut self, peers: impl Iterator<Item = &'a PeerStatus>) {
        let mut round_trips: Vec<_> =
            peers.filter(|peer| peer.is_up).map(|peer| peer.round_trip).collect();
        round_trips.sort_unstable();
        let Some(&median) = round_trips.get(round_trips.len().saturating_sub(1) / 2) else {
            return;
        };
        let sync = self.sample_sync();
        self.samples.push_front(sync.saturating_add(median));
        self.samples.truncate(MAX_SAMPLES + MIN_SAMPLES);
    }

    /// Returns the fastest sync since the last sample. A slow disk may complete none in between, so
    /// the earlier syncs count until the host appears to be idle.
    fn sample_sync(&mut self) -> Duration {
        if let Some(sync) = self.fastest_sync.take() {
            self.syncs.rotate_right(1);
            self.syncs[0] = sync;
            self.samples_without_sync = 0;
            return sync;
        }
        self.samples_without_sync += 1;
        if self.samples_without_sync >= MIN_SAMPLES {
            return Duration::ZERO;
        }
        match self.syncs {
            [last, ..] if last >= STALLED_SYNC => last,
            syncs => syncs.into_iter().min().unwrap_or_default(),
        }
    }

    /// Returns the latency by which this host is judged as the target of a transfer: the current one,
    /// or a higher one that has lasted. A burst, such as the start of all groups, does not count.
    pub(super) fn sustained(&self) -> Duration {
        let samples = Vec::from(self.samples.clone());
        let lasting = samples.windows(MIN_SAMPLES).filter_map(|window| window.iter().min());
        let current = samples.iter().take(RECENT_SAMPLES).min();
        lasting.chain(current).max().copied().unwrap_or(Duration::MAX)
    }

    pub(super) fn min(&self) -> Duration {
        let recent = self.samples.iter().take(MIN_SAMPLES).min();
        recent.filter(|_| self.samples.len() >= MIN_SAMPLES).copied().unwrap_or_default()
    }

    /// Returns the second highest sample, so that a single pause does not count. A host with too
    /// few samples must not appear to be the fastest.
    pub(super) fn max(&self) -> Duration {
        let mut samples: Vec<_> = self.samples.iter().take(MAX_SAMPLES).copied().collect();
        samples.sort_unstable();
        samples.iter().nth_back(1).copied().unwrap_or(Duration::MAX)
    }
}

/// Returns whether a latency is clearly higher than the maximum of the `fastest` host.
pub(super) fn is_slow(latency: Duration, fastest: Duration) -> bool {
    latency.saturating_sub(MARGIN) / 2 > fastest
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISTANT: Duration = Duration::from_millis(100);

    #[test]
    fn host_that_has_not_reached_its_peers_makes_no_other_look_slow() {
        let mut latency = Latency::default();
        for _ in 0..MAX_SAMPLES {
            assert!(!is_slow(DISTANT, latency.max()));
            latency.sample([].iter());
        }
    }
}
