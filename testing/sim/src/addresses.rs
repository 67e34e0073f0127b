//! The addresses at which the replicas listen.

use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct Addresses {
    /// The addresses of the replicas that have moved.
    moved: BTreeMap<u64, String>,
    /// The number of new addresses assigned by moves.
    new_addresses: u64,
}

impl Addresses {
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
        self.moved.insert(id, format!("new place {}", self.new_addresses));
    }

    pub(crate) fn swap_addresses(&mut self, id: u64, other: u64) {
        let [ours, theirs] = [id, other].map(|id| self.address_of(id));
        self.moved.extend([(id, theirs), (other, ours)]);
    }
}

pub(crate) fn address(id: u64) -> String {
    format!("replica {id}")
}
