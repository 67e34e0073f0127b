//! Slow links, each with a latency, a bandwidth and a queue.

use std::collections::BTreeMap;

use littleraft_core::Message;
use littleraft_testing::internal::network::BandwidthLimit;
use littleraft_testing::internal::random::Random;

use crate::clock::{MILLI, SECOND};

/// The worst properties of any link. Times are in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) latency: u64,
    pub(crate) bytes_per_second: u64,
    /// The time that a full queue takes to drain.
    pub(crate) queue: u64,
}

pub(crate) struct Links {
    pub(crate) limits: Limits,
    /// A replica whose large messages are dropped.
    pub(crate) blackhole: Option<u64>,
    links: BTreeMap<(u64, u64), Link>,
}

struct Link {
    latency: u64,
    bandwidth: BandwidthLimit,
}

/// The size of the largest message that passes a blackhole.
pub(crate) const MTU: usize = 1_500;

impl Links {
    pub(crate) fn generate(random: &mut Random) -> Self {
        let limits = Limits {
            latency: random.pick(&[5, 75, 300, 500]) * MILLI,
            bytes_per_second: random.pick(&[64 << 10, 256 << 10, 4 << 20]),
            queue: random.pick(&[10, 100, 500]) * MILLI,
        };
        Self { limits, blackhole: None, links: BTreeMap::new() }
    }

    /// Returns the time until a message arrives, or `None` if it is dropped.
    pub(crate) fn transmit(
        &mut self,
        now: u64,
        (from, to): (u64, u64),
        message: &Message,
        random: &mut Random,
    ) -> Option<u64> {
        if self.blackhole == Some(from) && message.bytes() > MTU {
            return None;
        }
        let link = self.links.entry((from, to)).or_insert_with(|| {
            let latency = self.limits.latency / random.pick(&[1, 1, 1, 10]);
            let bytes_per_second = self.limits.bytes_per_second * random.pick(&[1, 1, 1, 10]);
            Link { latency, bandwidth: BandwidthLimit::new(bytes_per_second, self.limits.queue) }
        });
        Some(link.bandwidth.transmit(now, message.class(), message.bytes()) + link.latency - now)
    }
}

impl Limits {
    pub(crate) fn transfer_time(&self, bytes: usize) -> u64 {
        bytes as u64 * SECOND / self.bytes_per_second
    }
}
