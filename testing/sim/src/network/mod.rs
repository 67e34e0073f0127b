//! The state of the network: its addresses, partitions and links.

pub(crate) mod links;

use std::collections::{BTreeMap, BTreeSet};

use self::links::Links;

#[derive(Default)]
pub(crate) struct Network {
    /// The addresses of the replicas that have moved.
    moved: BTreeMap<u64, String>,
    /// The number of new addresses assigned by moves.
    new_addresses: u64,
    /// The partitioned links, as (from, to).
    pub(crate) cut: BTreeSet<(u64, u64)>,
    /// Set while the network is slow.
    pub(crate) links: Option<Links>,
    /// The arrival time of the last message on each link, tracked after the fault phase.
    arrivals: BTreeMap<(u64, u64), u64>,
}

impl Network {
    /// Returns the address at which a replica currently listens.
    pub(crate) fn address_of(&self, id: u64) -> String {
        self.moved.get(&id).cloned().unwrap_or_else(|| address(id))
    }

    /// Returns the replica that currently listens at an address.
    pub(crate) fn host_at(&self, address: &str) -> Option<u64> {
        if let Some((id, _)) = self.moved.iter().find(|(_, moved)| *moved == address) {
            return Some(*id);
        }
        let original = address.strip_prefix("replica ")?.parse().ok();
        original.filter(|id| !self.moved.contains_key(id))
    }

    pub(crate) fn assign_new_address(&mut self, id: u64) {
        self.new_addresses += 1;
        self.moved
            .insert(id, format!("new place {}", self.new_addresses));
    }

    pub(crate) fn swap_addresses(&mut self, id: u64, other: u64) {
        let [ours, theirs] = [id, other].map(|id| self.address_of(id));
        self.moved.extend([(id, theirs), (other, ours)]);
    }

    /// Partitions a replica from `others`, in both directions.
    pub(crate) fn separate(&mut self, id: u64, others: impl Iterator<Item = u64>) {
        self.cut
            .extend(others.flat_map(|other| [(id, other), (other, id)]));
    }

    /// Restores all links of a replica.
    pub(crate) fn reconnect(&mut self, id: u64) {
        self.cut.retain(|(from, to)| *from != id && *to != id);
    }

    /// Postpones an arrival time as far as necessary to preserve the order of a link's messages.
    pub(crate) fn keep_order(&mut self, link: (u64, u64), arrival: u64) -> u64 {
        let last = self.arrivals.entry(link).or_default();
        *last = arrival.max(*last + 1);
        *last
    }
}

pub(crate) fn address(id: u64) -> String {
    format!("replica {id}")
}
