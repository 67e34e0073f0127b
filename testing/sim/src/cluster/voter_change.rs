//! Scenario: one voter fails, and the operator then removes any voter. No further fault follows, so
//! the cluster must keep committing, whether it accepts or rejects the removal.

use std::fmt::Debug;

use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft_core::Change;

use super::fault::Fault;
use super::lost_data::QUIET_NANOS;
use super::world::World;
use crate::clock::SECOND;
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn remove_beside_a_fault(&mut self) -> Result<(), Violation> {
        let leader = self.leader_of_full_voters()?;
        let Some(leader) = leader.filter(|_| self.faults.allows(Fault::Members)) else {
            return Ok(());
        };
        let mut members = self.members();
        let followers = Vec::from_iter(members.iter().copied().filter(|id| *id != leader));
        let (failed, removed) = (self.random.pick(&followers), self.random.pick(&members));
        let kind = self.random.pick(&[
            Fault::Kill,
            Fault::Pause,
            Fault::HungDisk,
            Fault::FullDisk,
            Fault::Isolated,
        ]);
        self.log_event(format!("{kind:?} at {failed}, before {removed} is removed"));
        match kind {
            Fault::FullDisk if self.fill_disk(failed, leader)? => {}
            Fault::FullDisk => return Ok(()),
            _ => self.break_down(failed, kind),
        }
        let delay = self.random.pick(&[0, 0, SECOND]);
        self.pass(delay)?;

        let last = self.hosts[&leader].durable.look().last();
        self.propose_change(leader, vec![Change::Remove(ReplicaId(removed))], None);
        self.step_until(|world| world.operator.changes.is_empty())?;
        let is_removed = self.checks.members().member(ReplicaId(removed)).is_none();
        if removed == failed {
            self.ensure(is_removed, "liveness", || {
                format!("the failed member {failed} was not removed")
            })?;
            self.reach("failed member removed");
        } else if !is_removed {
            self.reach("removal rejected beside a fault");
        }
        // If compaction has let the member store new entries, filling up again is a further fault.
        if kind == Fault::FullDisk && self.hosts[&failed].durable.look().last() > last {
            self.hosts[&failed].disk.set_room(None);
        }
        members.retain(|id| ![failed, removed].contains(id));
        self.commit_without(failed, &members)
    }

    /// Submits commands until the replica has used up its preallocated space, and returns whether
    /// it has. Compaction may free space as fast as the commands use it.
    fn fill_disk(&mut self, id: u64, leader: u64) -> Result<bool, Violation> {
        self.hosts[&id].disk.set_room(Some(0));
        let blocked_writes =
            |world: &Self| world.reached.get("write blocked by a full disk").copied();
        let before = blocked_writes(self);
        for _ in 0..300 {
            self.request_command(leader);
            self.step_until(|world| world.clients.open.is_empty())?;
            if blocked_writes(self) != before {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the leader if all members are full voters, and the cluster can lose any one of them.
    pub(super) fn leader_of_full_voters(&mut self) -> Result<Option<u64>, Violation> {
        self.pass((self.operator.last_change + QUIET_NANOS).saturating_sub(self.now))?;
        let is_spare = |id: &u64| self.can_be_spared(*id) && self.may_lead(*id);
        // The leader has no contact yet with a replica that has just restarted.
        let reaches_all = |id: &u64| {
            let followers = self.hosts[id]
                .running
                .iter()
                .flat_map(|it| it.raft().followers());
            followers.count() + 1 == self.members().len()
        };
        let leader = self.leader().filter(is_spare).filter(reaches_all);
        Ok(leader.filter(|_| self.members().iter().all(is_spare)))
    }
}
