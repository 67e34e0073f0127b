//! The partitions between hosts, and the order of the messages on each link.

use std::collections::{BTreeMap, BTreeSet};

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

    /// Postpones an arrival time as far as necessary to preserve the order of a link's messages.
    pub fn keep_order(&mut self, link: (u64, u64), arrival: u64) -> u64 {
        let last = self.arrivals.entry(link).or_default();
        *last = arrival.max(*last + 1);
        *last
    }
}
