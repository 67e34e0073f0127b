//! Spreads the leaders evenly over the hosts.
//!
//! The member with the lowest id bootstraps a group and wins each failover, so leaders would
//! accumulate on one host. Each host therefore publishes how many groups it leads, and transfers
//! some of them to any host that leads fewer. A host that is draining or clearly slow transfers all
//! of them, and receives none.
//!
//! Unlike priorities, this needs no entry in any log, and includes a new host at once.

mod balancer;
mod latency;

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
    latency: Mutex<Latency>,
}

impl Leaders {
    pub(crate) fn observe(&self, group: u64, event: &Event) {
        let leads = match event {
            Event::Synced { latency, .. } => return self.latency.lock().record_sync(*latency),
            Event::Leadership { state, .. } => *state == State::Leader,
            Event::Repair(repair) if repair.finished_at.is_none() => false,
            Event::Stopped(_) => false,
            _ => return,
        };
        let mut groups = self.groups.lock();
        if leads {
            groups.insert(group);
        } else {
            groups.remove(&group);
        }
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
            ..Report::default()
        }
    }
}
