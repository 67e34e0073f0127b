//! Replica addresses. A message goes to the address that the sender has chosen. One replica
//! may move to a new address, two replicas may swap addresses, or a majority may move at once.

use std::fmt::Debug;

use littleraft::membership::Member;
use littleraft::raw::RawStateMachine;
use littleraft::transport::Message;
use littleraft_core::Change;

use super::fault::Fault;
use super::recorder::Outbox;
use super::world::World;

/// Faults that can remove a member permanently.
const DESTRUCTIVE: [Fault; 4] = [Fault::Members, Fault::Wipe, Fault::Rot, Fault::LostMajority];

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn has_addresses(&self) -> bool {
        self.faults.allows(Fault::Move)
    }

    /// Returns the host that receives a message. Unless replicas can move, every address of a
    /// replica is an alias for its host, so that wrong ones can be recorded freely.
    pub(super) fn recipient(&self, address: &str, message: &Message) -> Option<u64> {
        let named = message.to.replica.0;
        if named != 0 && !self.has_addresses() {
            return Some(named);
        }
        self.network.host_at(address)
    }

    pub(super) fn send_from(&mut self, id: u64, outbox: Outbox) {
        for (message, address) in outbox.messages.into_iter().zip(outbox.addresses) {
            if let Some(to) = self.recipient(&address, &message) {
                self.send(id, to, address, message);
            }
        }
    }

    /// Records the members' actual addresses, as an operator would. If addresses are aliases, a
    /// wrong one matters only to a member that may have to rejoin.
    pub(super) fn correct_addresses(&mut self) {
        let correction = |member: &Member| {
            let actual = self.network.address_of(member.id.0);
            let matters = self.has_addresses() || self.hosts[&member.id.0].running.is_none();
            (matters && actual != member.address).then_some(Change::SetAddress(member.id, actual))
        };
        let changes = Vec::from_iter(self.checks.members().members.iter().filter_map(correction));
        if changes.is_empty() || !self.operator.changes.is_empty() {
            return;
        }
        if let Some(leader) = self.leader() {
            self.reach("address corrected by the operator");
            self.propose_change(leader, changes, None);
        }
    }

    /// Returns a member whose address is outdated in the membership of a running member.
    pub(super) fn misplaced(&self) -> Option<u64> {
        if !self.has_addresses() {
            return None;
        }
        let members = self.members();
        let running = members
            .iter()
            .filter_map(|id| self.hosts[id].running.as_ref());
        let mut recorded = running.flat_map(|running| &running.membership().members);
        let misplaced = recorded.find(|it| self.network.address_of(it.id.0) != it.address);
        misplaced.map(|member| member.id.0)
    }

    /// Returns whether a fault must be postponed until all address changes are recorded in the
    /// membership. Before then, the fault could remove the only member that all the other members
    /// can still reach.
    pub(super) fn must_wait(&self, fault: Fault) -> bool {
        DESTRUCTIVE.contains(&fault) && self.may_lose_contact()
    }

    /// Returns whether some members may depend on one particular member to find each other.
    pub(super) fn may_lose_contact(&self) -> bool {
        self.has_addresses() && (self.members().is_empty() || self.misplaced().is_some())
    }

    /// Returns whether all members are running and have the same durable membership.
    fn know_each_other(&self, members: &[u64]) -> bool {
        let version = |id: &u64| {
            let raft = self.hosts[id].running.as_ref()?.raft();
            let settled = raft.settled_membership()?;
            // Wait for pending promotions, because a promoted learner may replace the only member
            // that does not move.
            let is_complete = !settled
                .members
                .iter()
                .any(|member| member.promote_when_caught_up);
            (raft.durable() >= raft.committed() && is_complete).then_some(settled.version)
        };
        let mut versions = members.iter().map(version);
        let first = versions.next().flatten();
        first.is_some() && versions.all(|version| version == first)
    }

    /// Restarts replicas at different addresses. Each move must be recorded in the membership
    /// before the next move starts, because a replica that is offline while all its peers move
    /// cannot find them again.
    pub(super) fn move_to_other_addresses(&mut self, id: u64) {
        let members = self.members();
        let is_whole = self.faults.data_loss.is_none()
            && self.operator.changes.is_empty()
            && self.operator.joins.is_empty()
            && self.know_each_other(&members);
        if !is_whole || !members.contains(&id) || self.misplaced().is_some() {
            return;
        }
        let others: Vec<u64> = members
            .iter()
            .copied()
            .filter(|other| *other != id)
            .collect();
        let moving = match self.random.below(3) {
            0 if !others.is_empty() => {
                let other = self.random.pick(&others);
                self.network.swap_addresses(id, other);
                self.reach("two replicas swapped addresses");
                vec![id, other]
            }
            1 if others.len() >= 2 => {
                self.reach("all replicas but one moved at once");
                others
            }
            _ => vec![id],
        };
        let is_swap = moving.len() == 2 && moving[0] == id;
        for id in moving {
            if !is_swap {
                self.network.assign_new_address(id);
            }
            self.kill(id);
        }
    }
}
