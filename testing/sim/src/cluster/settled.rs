//! Determines the current leader and members, and whether the cluster has settled.

use std::fmt::Debug;

use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft::status::State;

use super::lost_data::DataLoss;
use super::running::Running;
use super::world::{SimEvent, World};
use crate::clock::MILLI;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Returns the leader with the highest term, or `None` if a member of that leader's cluster has
    /// a higher term.
    ///
    /// The terms of non-members are ignored for two reasons. A forged message may have raised their
    /// terms. In addition, a new replica is not notified if the membership change that added it is
    /// lost, so it may keep running as a non-member.
    pub(super) fn leader(&self) -> Option<u64> {
        let running = self
            .hosts
            .values()
            .filter_map(|replica| replica.running.as_ref());
        // Replicas left over from before a quorum-loss recovery may have higher terms.
        let ours = running.filter(|replica| replica.raft().config().cluster == self.cluster);
        let ours: Vec<_> = ours.map(Running::raft).collect();
        let leaders = ours
            .iter()
            .filter(|replica| replica.state() == State::Leader);
        let newest = leaders.max_by_key(|replica| replica.term())?;
        // The leader ignores a member whose data directory was wiped, regardless of its term.
        let mut members = ours
            .iter()
            .filter(|replica| newest.membership().contains(replica.config().id));
        let is_deposed = members.any(|replica| replica.term() > newest.term());
        (!is_deposed).then_some(newest.config().id.replica.0)
    }

    /// Returns whether this member is a voter and not a witness.
    pub(super) fn may_lead(&self, id: u64) -> bool {
        self.checks.members().is_voter(ReplicaId(id)) && !self.hosts[&id].setup.is_witness
    }

    /// Returns whether this replica considers itself the leader.
    pub(super) fn claims_leadership(&self, id: u64) -> bool {
        let running = self.hosts[&id].running.as_ref();
        running.is_some_and(|running| running.progress().state == State::Leader)
    }

    /// Returns whether this replica considers itself the leader although a newer leader has a
    /// higher commit index.
    pub(super) fn is_replaced(&self, id: u64) -> bool {
        let running = self.hosts[&id].running.as_ref();
        let is_behind =
            running.is_some_and(|replica| replica.raft().committed() < self.checks.committed());
        is_behind && self.claims_leadership(id) && self.leader().is_some_and(|newest| newest != id)
    }

    /// Returns the current leader's committed members, or an empty list if there is no leader.
    pub(super) fn members(&self) -> Vec<u64> {
        let leader = self
            .leader()
            .and_then(|id| self.hosts[&id].running.as_ref());
        let settled = leader.and_then(|leader| leader.raft().settled_membership());
        let members = settled.map(|settled| settled.members.iter());
        members
            .into_iter()
            .flatten()
            .map(|member| member.id.0)
            .collect()
    }

    pub(super) fn members_running(&self) -> impl Iterator<Item = &Running<M>> {
        let members = self.members();
        let hosts = self.hosts.iter();
        let hosts = hosts.filter(move |(id, _)| members.contains(id));
        hosts.filter_map(|(_, host)| host.running.as_ref())
    }

    /// Stops replicas that are not members, as an operator would. These replicas do not stop by
    /// themselves, because a new replica is not notified if the membership change that added it is
    /// lost.
    pub(super) fn stop_unknown_peers(&mut self) {
        let members = self.members();
        if members.is_empty() || !self.operator.is_quiet(self.now) {
            return;
        }
        let mut to_start = Vec::new();
        for (id, host) in &mut self.hosts {
            let is_joining = self.faults.data_loss == Some(DataLoss::Replaced(*id));
            if !members.contains(id) && !is_joining {
                host.halt();
                host.is_gone = true;
            }
            // A delayed join request has added the replica again after its removal.
            if members.contains(id)
                && host.is_gone
                && self.faults.data_loss != Some(DataLoss::Lost(*id))
            {
                host.is_gone = false;
                to_start.push(*id);
            }
        }
        for id in to_start {
            self.at(MILLI, SimEvent::Start(id));
        }
    }

    /// Checks that all members have the same state.
    pub(super) fn check_digests(&self) {
        let machines = Vec::from_iter(self.members_running().filter_map(Running::machine));
        let states = Vec::from_iter(machines.iter().map(|machine| machine.lock()));
        if self
            .application
            .is_same
            .is_some_and(|is_same| states.iter().any(|state| !is_same(&states[0], state)))
        {
            let text = "all members applied the same entries, but their states differ, so the state \
                        machine is not deterministic or its snapshots are incomplete";
            self.violate("state machine safety", text.into());
        }
        drop(states);
        let digests = Vec::from_iter(machines.iter().filter_map(|machine| machine.digest()));
        if digests.iter().any(|digest| *digest != digests[0]) {
            let text = format!(
                "all members applied the same entries, but their digests differ: {digests:x?}"
            );
            self.violate("state machine safety", text);
        }
    }

    /// Returns a voter with a higher priority than the leader's.
    fn preferred(&self) -> Option<ReplicaId> {
        let leader = self.hosts[&self.leader()?].running.as_ref()?.raft();
        let members = leader.membership();
        let ours = members.member(leader.config().id.replica)?.priority;
        let mut others = members.members.iter();
        let better =
            others.find(|member| member.priority > ours && members.may_lead(member.member_id()));
        better.map(|member| member.id)
    }

    pub(super) fn is_settled(&self) -> bool {
        self.unsettled().is_empty()
    }

    pub(super) fn unsettled(&self) -> String {
        if let Some(DataLoss::Lost(id) | DataLoss::Replaced(id)) = self.faults.data_loss {
            return format!("replica {id} has not been removed or promoted yet");
        }
        if let Some(DataLoss::Corrupt(id) | DataLoss::Repairing(id)) = self.faults.data_loss {
            let error = &self.hosts[&id].last_error;
            return format!("replica {id} has not been repaired: {error}");
        }
        if !self.clients.open.is_empty() || !self.operator.changes.is_empty() {
            let (operations, changes) = (self.clients.open.len(), self.operator.changes.len());
            return format!(
                "{operations} operations and {changes} membership changes are still pending"
            );
        }
        if !self.operator.joins.is_empty() {
            return "a new replica is still waiting to join".into();
        }
        if let Some(id) = self.misplaced() {
            return format!("the address of replica {id} has not been updated");
        }
        if !self.operator.transfers.is_empty() {
            return "a leadership transfer is still pending".into();
        }
        let is_down = |id: &u64| self.hosts[id].running.is_none();
        if let Some(id) = self.members().into_iter().find(is_down) {
            let error = &self.hosts[&id].last_error;
            return format!("replica {id} is not running: {error}");
        }
        let mut members = self.checks.members().members.iter();
        if let Some(member) = members.find(|member| member.replacement.is_some()) {
            return format!("the replacement of replica {} has not ended", member.id);
        }
        let all: Vec<_> = self
            .members_running()
            .map(|replica| (replica.progress(), replica.applied()))
            .collect();
        let Some((leader, _)) = all
            .iter()
            .find(|(progress, _)| progress.state == State::Leader)
        else {
            return "there is no leader".into();
        };
        let is_witness = |id| self.hosts[&id].setup.is_witness;
        if self.leader().is_some_and(is_witness) {
            return "a witness has not transferred leadership yet".into();
        }
        if let Some(id) = self.preferred() {
            return format!("replica {id} has a higher priority than the leader");
        }
        let (last, term) = (leader.last, leader.term);
        let lags = all
            .iter()
            .find(|(progress, applied)| *applied != last || progress.term != term);
        match lags {
            Some((progress, applied)) => {
                format!("a replica has applied only {applied} of {last} entries: {progress:?}")
            }
            None => String::new(),
        }
    }
}
