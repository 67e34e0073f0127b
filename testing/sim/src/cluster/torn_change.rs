//! A partition between the steps of a joint membership change. The leader's side of the partition
//! contains either only the leader, or a majority of the old or the new voters. The other side may
//! commit entries during the partition.

use std::collections::BTreeSet;
use std::fmt::Debug;

use littleraft::membership::{Member, Membership, Role};
use littleraft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::{SimEvent, World};
use crate::clock::{MILLI, SECOND};
use crate::random::Random;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Schedules a partition if this leader has started a joint membership change.
    pub(super) fn schedule_change_partition(&mut self, leader: u64) {
        if !self.faults.may_inject(Fault::TornChange) {
            return;
        }
        let running = self.hosts[&leader].running.as_ref();
        let members = running.map(|replica| replica.membership());
        let joint = members.filter(|membership| {
            membership.is_joint() && membership.version > self.faults.endangered_change
        });
        let Some(version) = joint.map(|joint| joint.version) else {
            return;
        };
        self.faults.endangered_change = version;
        let most = self.random.pick(&[MILLI, 5 * MILLI, 20 * MILLI]);
        let after = self.random.below(most);
        self.at(after, SimEvent::TearChange(leader));
    }

    /// Partitions the cluster if the change is still in progress.
    pub(super) fn tear_change(&mut self, leader: u64) {
        let running = self.hosts[&leader].running.as_ref();
        let raft = running.map(|replica| replica.raft());
        let Some(raft) =
            raft.filter(|raft| self.faults.are_active && raft.settled_membership().is_none())
        else {
            return;
        };
        let (members, committed) = (raft.membership().clone(), raft.committed());
        let ours = side_of(leader, &members, &mut self.random);
        self.reach(Fault::TornChange.name());
        self.log_event(format!(
            "{ours:?} are partitioned from the others during a membership change"
        ));
        let after = self.random.between(50 * MILLI, 3 * SECOND);
        self.part(&ours, after);
        self.at(after - 1, SimEvent::EndOfTear { leader, committed });
    }

    /// Records a coverage point if the other side committed entries during the partition.
    pub(super) fn end_of_tear(&mut self, leader: u64, committed: u64) {
        let running = self.hosts[&leader].running.as_ref();
        let ours = running.map_or(committed, |replica| replica.raft().committed());
        if ours == committed && self.checks.committed() > committed {
            self.reach("other partition committed during membership change");
        }
    }
}

/// Picks the replicas on the leader's side.
fn side_of(leader: u64, members: &Membership, random: &mut Random) -> BTreeSet<u64> {
    let votes = |member: &Member| member.role == Some(Role::Voter);
    let will_vote = |member: &Member| member.next_role == Some(Role::Voter);
    let is_old_half = random.chance(500);
    let belongs = |member: &&Member| {
        if is_old_half {
            votes(member)
        } else {
            will_vote(member)
        }
    };
    let others = members
        .members
        .iter()
        .filter(|member| member.id.0 != leader);
    let mut others: Vec<&Member> = others.filter(belongs).collect();
    // Prefer replicas that vote in only one of the two configurations (old or new). The replicas on
    // the other side of the partition then still form a majority of the remaining configuration.
    others.sort_by_key(|member| votes(member) && will_vote(member));
    let majority = others.len().div_ceil(2);
    let count = random.pick(&[0, majority]);
    let others = others.into_iter().take(count).map(|member| member.id.0);
    others.chain([leader]).collect()
}
