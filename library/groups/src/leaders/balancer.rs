//! Decides which leaders this host transfers, and to whom.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use littleraft::error::TransferError;
use littleraft::internal::Host;
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft::status::{Follower, Status};
use littleraft::{Pending, Replica};
use littleraft_core::Instant;

use super::latency::is_slow;
use super::links::BrokenLinks;
use crate::transport::{PeerStatus, Report};

/// The number of concurrent transfers, each of which briefly delays its group's commands.
const TRANSFERS_MAX: usize = 64;
/// The time for which a host receives no leaders after a transfer to it has timed out. A host whose
/// disk hangs has no leaders, and would otherwise cause an election in every group.
const BACKOFF: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Balancer {
    /// The transfers in progress by group, each with its target.
    transfers: BTreeMap<u64, (u64, Pending<ReplicaId, TransferError>)>,
    /// The hosts to which a transfer has timed out, each with the end of its backoff.
    backoffs: BTreeMap<u64, Instant>,
}

impl Balancer {
    /// Starts the transfers that are due, among the groups that this host has `led`.
    pub(crate) fn balance<M: RawStateMachine>(
        &mut self,
        id: u64,
        own: Report,
        peers: &BTreeMap<u64, PeerStatus>,
        led: impl Iterator<Item = (u64, Replica<M>)>,
        host: &dyn Host,
    ) {
        self.collect_results(host.monotonic());
        let links = BrokenLinks::new(id, &own, peers);
        let mut round = Round::new(own, peers, || host.random());
        if !round.own.is_draining {
            let busy = self.transfers.values().map(|(to, _)| to);
            for id in busy.chain(self.backoffs.keys()) {
                round.targets.remove(id);
            }
        }
        for (group, replica) in led {
            if self.transfers.len() >= TRANSFERS_MAX || round.targets.is_empty() && links.is_empty()
            {
                break;
            }
            if self.transfers.contains_key(&group) {
                continue;
            }
            let status = replica.status();
            let better = self.better_connected(&status, peers, &links);
            if let Some(to) = better.or_else(|| round.choose_target(&status, &links)) {
                round.record_transfer(to);
                self.transfers.insert(group, (to, replica.transfer_leadership(Some(to.into()))));
            }
        }
    }

    /// Returns a follower that more members of the group can reach than this leader.
    fn better_connected(
        &self,
        status: &Status,
        peers: &BTreeMap<u64, PeerStatus>,
        links: &BrokenLinks,
    ) -> Option<u64> {
        let is_candidate = |peer: &PeerStatus| peer.is_up && !peer.report.is_draining;
        let is_available =
            |id: &u64| !self.backoffs.contains_key(id) && peers.get(id).is_some_and(is_candidate);
        let best = successors(status, false)
            .filter(is_available)
            .min_by_key(|id| links.cut_off(*id, status))?;
        (links.cut_off(best, status) < links.cut_off(status.id.0, status)).then_some(best)
    }

    fn collect_results(&mut self, now: Instant) {
        self.backoffs.retain(|_, until| now < *until);
        self.transfers.retain(|_, (to, transfer)| {
            let result = transfer.now_or_never();
            if result == Some(Err(TransferError::TimedOut)) {
                self.backoffs.insert(*to, now + BACKOFF);
            }
            result.is_none()
        });
    }
}

/// The transfers that this host may still start in one round.
struct Round {
    own: Report,
    /// Whether it gives up all its leaders, instead of only its surplus.
    is_leaving: bool,
    /// The hosts that may receive another leader.
    targets: BTreeMap<u64, Target>,
}

struct Target {
    leaders: u64,
    quota: u64,
}

impl Round {
    fn new(own: Report, peers: &BTreeMap<u64, PeerStatus>, random: impl Fn() -> u64) -> Self {
        let available = || peers.values().filter(|peer| peer.is_up && !peer.report.is_draining);
        // Each host is compared with the fastest, because leaders could circle between three hosts
        // that were compared in pairs.
        let reports =
            available().map(|peer| &peer.report).chain((!own.is_draining).then_some(&own));
        let fastest = reports.map(|report| report.max_latency).min().unwrap_or_default();
        let is_leaving = own.is_draining || is_slow(own.min_latency, fastest);
        let hosts = available().count() as u64 + 1;
        let target = |peer: &PeerStatus| {
            // All hosts may transfer at once, so each moves only its share of the difference. That
            // is rounded at random, because equal decisions could overshoot in every round.
            let difference = own.leaders.saturating_sub(peer.report.leaders);
            let quota =
                if is_leaving { own.leaders } else { (difference + random() % hosts) / hosts };
            (peer.id, Target { leaders: peer.report.leaders, quota })
        };
        let is_suitable = |PeerStatus { report, .. }: &&PeerStatus| {
            own.is_draining || !is_slow(report.sustained_latency, fastest)
        };
        let targets = available().filter(is_suitable).map(target).collect();
        let mut round = Self { own, is_leaving, targets };
        round.remove_full_targets();
        round
    }

    /// Returns the suitable follower with the fewest leaders.
    fn choose_target(&self, status: &Status, links: &BrokenLinks) -> Option<u64> {
        // The next leader would have to start the snapshot transfer again.
        if !self.is_leaving && status.followers.iter().any(|follower| follower.needs_snapshot) {
            return None;
        }
        let cut_off = links.cut_off(status.id.0, status);
        let ids = successors(status, self.own.is_draining)
            .filter(|id| self.own.is_draining || links.cut_off(*id, status) <= cut_off);
        ids.filter_map(|id| Some((self.targets.get(&id)?.leaders, id))).min().map(|(_, id)| id)
    }

    fn record_transfer(&mut self, to: u64) {
        self.own.leaders = self.own.leaders.saturating_sub(1);
        self.targets.entry(to).and_modify(|target| {
            target.leaders = target.leaders.saturating_add(1);
            target.quota -= 1;
        });
        self.remove_full_targets();
    }

    fn remove_full_targets(&mut self) {
        self.targets.retain(|_, target| {
            target.quota > 0
                && (self.is_leaving || self.own.leaders.saturating_sub(target.leaders) > 1)
        });
    }
}

/// Returns the followers that could take over without delay.
fn successors(status: &Status, is_draining: bool) -> impl Iterator<Item = u64> {
    let priority = |id| status.membership.member(id).map(|member| member.priority);
    let is_suitable = move |follower: &&Follower| {
        follower.is_eligible_to_lead
            && follower.durable >= status.committed
            // A leader with a lower priority would only return the leadership.
            && (is_draining || priority(follower.id) >= priority(status.id))
    };
    status.followers.iter().filter(is_suitable).map(|follower| follower.id.0)
}
