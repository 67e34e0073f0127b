//! The broken links between hosts. A member that cannot reach its leader serves no request.

use std::collections::{BTreeMap, BTreeSet};

use littleraft::status::Status;

use crate::transport::{PeerStatus, Report};

/// The pairs of hosts of which at least one does not receive the other's heartbeats.
pub(super) struct BrokenLinks(BTreeSet<(u64, u64)>);

impl BrokenLinks {
    pub(super) fn new(id: u64, own: &Report, peers: &BTreeMap<u64, PeerStatus>) -> Self {
        let others = peers.values().filter(|peer| peer.is_up).map(|peer| (peer.id, &peer.report));
        let mut links = BTreeSet::new();
        for (host, report) in others.chain([(id, own)]) {
            for &other in &report.unreachable {
                links.extend([(host, other), (other, host)]);
            }
        }
        Self(links)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of a group's members that could not reach a leader on `host`.
    pub(super) fn cut_off(&self, host: u64, group: &Status) -> usize {
        let members = group.membership.members.iter();
        members.filter(|member| self.0.contains(&(host, member.id.0))).count()
    }
}
