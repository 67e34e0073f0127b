//! Requests and faults that a leader's step triggers, because random timing would rarely produce
//! them.

use std::collections::BTreeSet;

use littleraft_core::message::Body;
use littleraft_core::{Member, Membership, Message, Role};
use littleraft_testing::internal::random::Random;

use super::World;
use crate::clock::{MILLI, SECOND};
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::state_machine::Simulated;

impl<M: Simulated> World<'_, M> {
    /// Schedules a burst of requests from clients that were waiting for a leader.
    pub(super) fn schedule_request_burst(&mut self, id: u64) {
        let clients = u64::from(self.faults.are_active) * self.random.below(4);
        for _ in 0..clients {
            let after = self.random.below(5 * MILLI);
            self.enqueue(after, SimEvent::RequestTo(id));
        }
    }

    /// Occasionally pauses this replica if `sends` starts a read confirmation round. The delayed
    /// replies must not confirm later reads, because another leader may be elected in the meantime.
    pub(super) fn pause_in_round(&mut self, id: u64, sends: &[Message]) {
        let rounds = sends.iter().filter_map(|message| match &message.body {
            Body::Heartbeat(heartbeat) => Some(heartbeat.header.read_round.0),
            _ => None,
        });
        let round = rounds.max().unwrap_or(0);
        let host = self.hosts.get_mut(&id).expect("replica should be running");
        let starts_round = round > host.read_round;
        host.read_round = host.read_round.max(round);
        let may_pause = self.faults.may_inject(Fault::Pause);
        if !starts_round || !may_pause || !self.random.chance_permille(10) {
            return;
        }
        self.log_event(format!("{id} is paused during a read confirmation round"));
        self.stall(id).is_paused = true;
        let timeout = self.election_nanos();
        let end = self.random.between(3, 6) * timeout;
        self.enqueue(end, SimEvent::EndFaults(id));
        self.enqueue(end - timeout, SimEvent::RequestUntil { id, until: self.now + end });
        self.enqueue(end - 1, SimEvent::EndOfPause(id));
    }

    /// Records a coverage point if another leader committed entries during the pause.
    pub(crate) fn end_of_pause(&mut self, id: u64) {
        if self.stall(id).is_paused && self.is_replaced(id) {
            self.reach("leader deposed during read confirmation");
        }
    }

    /// Schedules a partition if this leader has started a joint membership change.
    pub(super) fn schedule_change_partition(&mut self, leader: u64) {
        if !self.faults.may_inject(Fault::TornChange) {
            return;
        }
        let running = self.hosts[&leader].running.as_ref();
        let members = running.map(|replica| replica.membership());
        let joint = members.filter(|membership| {
            membership.is_joint() && membership.version > self.faults.partitioned_version
        });
        let Some(version) = joint.map(|joint| joint.version) else {
            return;
        };
        self.faults.partitioned_version = version;
        let max_delay = self.random.pick(&[MILLI, 5 * MILLI, 20 * MILLI]);
        let after = self.random.below(max_delay);
        self.enqueue(after, SimEvent::PartitionDuringChange(leader));
    }

    /// Partitions the cluster if the change is still in progress.
    pub(crate) fn partition_during_change(&mut self, leader: u64) {
        let running = self.hosts[&leader].running.as_ref();
        let raft = running.map(|replica| replica.raft());
        let Some(raft) =
            raft.filter(|raft| self.faults.are_active && raft.settled_membership().is_none())
        else {
            return;
        };
        let members = raft.membership().clone();
        let committed = raft.commit_index();
        let ours = side_of(leader, &members, &mut self.random);
        self.reach(Fault::TornChange.name());
        self.log_event(format!(
            "{ours:?} are partitioned from the others during a membership change"
        ));
        let after = self.random.between(50 * MILLI, 3 * SECOND);
        self.partition(&ours, after);
        self.enqueue(after - 1, SimEvent::EndOfPartition { leader, committed });
    }

    /// Records a coverage point if the other side committed entries during the partition.
    pub(crate) fn end_of_partition(&mut self, leader: u64, committed: u64) {
        let running = self.hosts[&leader].running.as_ref();
        let ours = running.map_or(committed, |replica| replica.raft().commit_index());
        if ours == committed && self.checks.committed() > committed {
            self.reach("other partition committed during membership change");
        }
    }
}

/// Picks the replicas on the leader's side: only the leader, or a majority of the old or the new
/// voters.
fn side_of(leader: u64, members: &Membership, random: &mut Random) -> BTreeSet<u64> {
    let votes = |member: &Member| member.role == Some(Role::Voter);
    let will_vote = |member: &Member| member.next_role == Some(Role::Voter);
    let is_old_half = random.chance_permille(500);
    let is_on_side = |member: &&Member| {
        if is_old_half { votes(member) } else { will_vote(member) }
    };
    let others = members.members.iter().filter(|member| member.id.0 != leader);
    let mut others: Vec<&Member> = others.filter(is_on_side).collect();
    // Prefer replicas that vote in only one of the two configurations (old or new). The replicas on
    // the other side of the partition then still form a majority of the remaining configuration.
    others.sort_by_key(|member| votes(member) && will_vote(member));
    let majority = others.len().div_ceil(2);
    let count = random.pick(&[0, majority]);
    let others = others.into_iter().take(count).map(|member| member.id.0);
    others.chain([leader]).collect()
}
