//! Scenario: one voter fails, and the operator then removes any voter. No further fault follows, so
//! the cluster must keep committing, whether it accepts or rejects the removal.

use std::fmt::Debug;

use little_raft::cluster::ReplicaId;
use little_raft::raw::RawStateMachine;
use little_raft_core::Change;

use super::fault::Fault;
use super::world::World;
use crate::clock::SECOND;
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn remove_beside_a_fault(&mut self) -> Result<(), Violation> {
        let leader = self.leader_of_full_voters();
        let Some(leader) = leader.filter(|_| self.faults.allows(Fault::Members)) else {
            return Ok(());
        };
        let mut members = self.members();
        let followers = Vec::from_iter(members.iter().copied().filter(|id| *id != leader));
        let (failed, removed) = (self.random.pick(&followers), self.random.pick(&members));
        let kind = self
            .random
            .pick(&[Fault::Kill, Fault::Pause, Fault::HungDisk, Fault::Isolated]);
        self.log_event(format!("{kind:?} at {failed}, before {removed} is removed"));
        self.break_down(failed, kind);
        let delay = self.random.pick(&[0, 0, SECOND]);
        self.pass(delay)?;

        self.propose_change(leader, vec![Change::Remove(ReplicaId(removed))], None);
        self.step_until(|world| world.changes.is_empty())?;
        let is_removed = self.checks.members().member(ReplicaId(removed)).is_none();
        if removed == failed {
            self.ensure(is_removed, "liveness", || {
                format!("the failed member {failed} was not removed")
            })?;
            self.reach("failed member removed");
        } else if !is_removed {
            self.reach("removal rejected beside a fault");
        }
        members.retain(|id| ![failed, removed].contains(id));
        self.commit_without(failed, &members)
    }

    /// Returns the leader if all members are full voters, and the cluster can lose any one of them.
    pub(super) fn leader_of_full_voters(&self) -> Option<u64> {
        let is_spare =
            |id: &u64| self.can_be_spared(*id) && self.checks.members().may_lead(ReplicaId(*id));
        self.leader()
            .filter(|leader| is_spare(leader) && self.members().iter().all(is_spare))
    }
}
