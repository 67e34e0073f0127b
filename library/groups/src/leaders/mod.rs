//! Spreads the leaders evenly over the hosts.
//!
//! The member with the lowest id bootstraps a group and wins each failover, so leaders would
//! accumulate on one host. Each host therefore publishes how many groups it leads, and transfers
//! some of them to any host that leads fewer. A host that is draining or clearly slow transfers all
//! of them, and receives none. Before all that, a leader moves to a member that reaches more of its
//! group.
//!
//! Unlike priorities, this needs no entry in any log, and includes a new host at once.

mod balancer;
mod latency;
mod links;

use std::collections::{BTreeMap, BTreeSet};

use littleraft::status::{Event, State};
use parking_lot::Mutex;

pub(crate) use self::balancer::Balancer;
use self::latency::Latency;
use crate::transport::{PeerStatus, Report};

/// The leaders and the latency of this host, derived from the events of its groups.
#[derive(Default)]
pub(crate) struct Leaders {
    /// The groups that this host leads.
    groups: Mutex<BTreeSet<u64>>,
    /// The groups whose replica on this host knows a leader.
    with_leader: Mutex<BTreeSet<u64>>,
    latency: Mutex<Latency>,
}

impl Leaders {
    pub(crate) fn observe(&self, group: u64, event: &Event) {
        let (leads, has_leader) = match event {
            Event::Synced { latency, .. } => return self.latency.lock().record_sync(*latency),
            Event::Leadership { state, leader, .. } => (*state == State::Leader, leader.is_some()),
            Event::Repair(repair) if repair.finished_at.is_none() => (false, false),
            Event::Stopped(_) => (false, false),
            _ => return,
        };
        self.record(group, leads, has_leader);
    }

    pub(crate) fn forget(&self, group: u64) {
        self.record(group, false, false);
    }

    fn record(&self, group: u64, leads: bool, has_leader: bool) {
        for (groups, is_included) in [(&self.groups, leads), (&self.with_leader, has_leader)] {
            if is_included {
                groups.lock().insert(group);
            } else {
                groups.lock().remove(&group);
            }
        }
    }

    pub(crate) fn has_leader(&self, group: u64) -> bool {
        self.with_leader.lock().contains(&group)
    }

    pub(crate) fn without_leader(&self, groups: impl Iterator<Item = u64>) -> Vec<u64> {
        let with_leader = self.with_leader.lock();
        groups.filter(|group| !with_leader.contains(group)).collect()
    }

    pub(crate) fn groups(&self) -> Vec<u64> {
        self.groups.lock().iter().copied().collect()
    }

    pub(crate) fn sample_latency(&self, peers: &BTreeMap<u64, PeerStatus>) {
        self.latency.lock().sample(peers.values());
    }

    pub(crate) fn report(&self) -> Report {
        let leaders = self.groups.lock().len() as u64;
        let latency = self.latency.lock();
        Report {
            leaders,
            min_latency: latency.min(),
            max_latency: latency.max(),
            sustained_latency: latency.sustained(),
            ..Report::default()
        }
    }
}
