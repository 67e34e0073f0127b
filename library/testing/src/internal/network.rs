//! The partitions between hosts, and the order and the bandwidth of each link.

use std::collections::{BTreeMap, BTreeSet};

use littleraft_core::message::MessageClass;

/// The state of the links between numbered hosts.
#[derive(Default)]
pub struct Network {
    /// The partitioned links, as (from, to).
    pub cut: BTreeSet<(u64, u64)>,
    /// The arrival time of the last ordered message on each link.
    arrivals: BTreeMap<(u64, u64), u64>,
}

impl Network {
    /// Partitions a replica from `others`, in both directions.
    pub fn separate(&mut self, id: u64, others: impl Iterator<Item = u64>) {
        self.cut.extend(others.flat_map(|other| [(id, other), (other, id)]));
    }

    /// Restores all links of a replica.
    pub fn reconnect(&mut self, id: u64) {
        self.cut.retain(|(from, to)| *from != id && *to != id);
    }

    /// Lets new messages overtake those in flight.
    pub fn forget_order(&mut self) {
        self.arrivals.clear();
    }

    /// Postpones an arrival time as far as necessary to preserve the order of a link's messages.
    pub fn keep_order(&mut self, link: (u64, u64), arrival: u64) -> u64 {
        let last = self.arrivals.entry(link).or_default();
        *last = arrival.max(*last + 1);
        *last
    }
}

/// The limited bandwidth of a link. Times are in nanoseconds.
///
/// Each message class behaves like a TCP connection. It delivers its messages in order, and keeps
/// the link's queue full while it has a backlog, which delays the other classes.
pub struct BandwidthLimit {
    bytes_per_second: u64,
    /// The time that a full queue takes to drain.
    queue: u64,
    /// When all messages so far will have been transmitted.
    free_at: u64,
    /// The same for each class.
    classes: BTreeMap<MessageClass, u64>,
}

impl BandwidthLimit {
    /// Creates an idle link.
    pub fn new(bytes_per_second: u64, queue: u64) -> Self {
        Self { bytes_per_second, queue, free_at: 0, classes: BTreeMap::new() }
    }

    /// Returns the time at which a message of `bytes` that is sent `now` has been transmitted.
    pub fn transmit(&mut self, now: u64, class: MessageClass, bytes: usize) -> u64 {
        let duration = bytes as u64 * 1_000_000_000 / self.bytes_per_second;
        let start = self.free_at.clamp(now, now + self.queue);
        self.free_at = self.free_at.max(now) + duration;
        let end = self.classes.entry(class).or_default();
        *end = start.max(*end) + duration;
        *end
    }
}
