//! Spreads the leaders evenly over the hosts.
//!
//! The member with the lowest id bootstraps a group and wins each failover, so leaders would
//! accumulate on one host. Each host therefore publishes how many groups it leads, and transfers
//! some of them to any host that leads fewer. A host that is draining or clearly slow transfers all
//! of them, and receives none.
//!
//! Unlike priorities, this needs no entry in any log, and includes a new host at once.

mod latency;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::FutureExt;
use littleraft::error::TransferError;
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft::status::{Event, Follower, RaftEvent, State, Status};
use littleraft::{Pending, Replica};
use littleraft_core::Instant;
use parking_lot::Mutex;

use self::latency::{Latency, is_slower};
use crate::transport::{PeerStatus, Report};

/// The number of concurrent transfers, each of which briefly delays its group's commands.
const TRANSFERS_MAX: usize = 64;
/// The time for which a host receives no leaders after a transfer to it has timed out.
const BACKOFF: Duration = Duration::from_secs(30);

/// What the groups' events show about this host.
#[derive(Default)]
pub(crate) struct Leaders {
    /// The groups that this host leads.
    groups: Mutex<BTreeSet<u64>>,
    latency: Mutex<Latency>,
}

impl Leaders {
    pub(crate) fn observe(&self, group: u64, event: &Event) {
        let leads = match event {
            Event::Synced(time) => return self.latency.lock().record_sync(*time),
            Event::Raft(RaftEvent::Leadership { state, .. }) => *state == State::Leader,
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

#[derive(Default)]
pub(crate) struct Balancer {
    /// The transfers in progress by group, each with its target.
    transfers: BTreeMap<u64, (u64, Pending<ReplicaId, TransferError>)>,
    /// The hosts to which a transfer has timed out, each with the end of its backoff.
    avoided: BTreeMap<u64, Instant>,
}

impl Balancer {
    /// Starts the transfers that are due, among the groups that this host has `led`.
    pub(crate) fn balance<M: RawStateMachine>(
        &mut self,
        now: Instant,
        own: Report,
        peers: &BTreeMap<u64, PeerStatus>,
        led: impl Iterator<Item = (u64, Replica<M>)>,
    ) {
        self.collect_results(now);
        let mut quotas: BTreeMap<u64, u64> = peers
            .values()
            .filter(|peer| own.is_draining || !self.avoided.contains_key(&peer.id))
            .map(|peer| (peer.id, quota(&own, peer)))
            .collect();
        for (group, replica) in led {
            if self.transfers.len() >= TRANSFERS_MAX || quotas.values().all(|quota| *quota == 0) {
                break;
            }
            if !self.transfers.contains_key(&group)
                && let Some(to) = choose_target(&replica.status(), &quotas, own.is_draining)
            {
                quotas.entry(to).and_modify(|quota| *quota -= 1);
                self.transfers.insert(group, (to, replica.transfer_leadership(Some(to.into()))));
            }
        }
    }

    fn collect_results(&mut self, now: Instant) {
        self.avoided.retain(|_, until| now < *until);
        self.transfers.retain(|_, (to, transfer)| {
            let result = transfer.now_or_never();
            if result == Some(Err(TransferError::TimedOut)) {
                self.avoided.insert(*to, now + BACKOFF);
            }
            result.is_none()
        });
    }
}

/// Returns the number of leaders that this host may now transfer to `peer`.
fn quota(own: &Report, peer: &PeerStatus) -> u64 {
    let other = &peer.report;
    if !peer.is_up || other.is_draining {
        0
    } else if own.is_draining || is_slower(own.min_latency, other) {
        // The host with the fewest leaders has the largest quota, so it is filled first.
        u64::MAX.saturating_sub(other.leaders).max(own.leaders)
    } else if is_slower(other.max_latency, own) {
        0
    } else {
        // Other hosts transfer their leaders at the same time, so half would be too many.
        own.leaders.saturating_sub(other.leaders).saturating_add(1) / 3
    }
}

/// Returns the follower with the largest quota that could take over without delay.
fn choose_target(status: &Status, quotas: &BTreeMap<u64, u64>, is_draining: bool) -> Option<u64> {
    let priority =
        |id| status.members.iter().find(|member| member.id == id).map(|member| member.priority);
    let is_suitable = |follower: &&Follower| {
        follower.is_eligible_to_lead
            && follower.durable >= status.committed
            // A leader with a lower priority would only return the leadership.
            && (is_draining || priority(follower.id) >= priority(status.id))
    };
    let suitable = status.followers.iter().filter(is_suitable);
    let with_quotas =
        suitable.filter_map(|follower| Some((*quotas.get(&follower.id.0)?, follower.id.0)));
    with_quotas.filter(|(quota, _)| *quota > 0).max().map(|(_, id)| id)
}
