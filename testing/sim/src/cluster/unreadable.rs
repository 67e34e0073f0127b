//! Scenario: a leader cannot read old data while the cluster needs it for a majority. It must keep
//! running until the other members have returned, and must then be repaired.

use std::fmt::Debug;

use littleraft::internal::Corruption;
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;

use super::disk::SNAPSHOTS_DIR;
use super::fault::Fault;
use super::lost_data::DataLoss;
use super::world::World;
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

/// The deadline for the repair.
const REPAIR_NANOS: u64 = 120 * SECOND;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn postpone_a_repair(&mut self) -> Result<(), Violation> {
        let is_allowed = self.faults.allows(Fault::Rot) && self.faults.allows(Fault::Kill);
        let Some(id) = self
            .leader()
            .filter(|_| is_allowed && !self.may_lose_contact())
        else {
            return Ok(());
        };
        let members = self.checks.members().clone();
        if !self.can_be_spared(id) || !self.has_current_member_file(id) {
            return Ok(());
        }
        let others = members.voters().filter(|voter| *voter != ReplicaId(id));
        let minority = (members.voters().count() - 1) / 2;
        let down = Vec::from_iter(others.take(minority).map(|voter| voter.0));
        let is_needed = !members.has_quorum(|voter| voter.0 != id && !down.contains(&voter.0));
        down.iter().for_each(|id| self.break_down(*id, Fault::Kill));
        // The leader detects the failures with its pings, which it sends once per second.
        self.pass(3 * SECOND)?;

        self.log_event(format!(
            "{id} cannot read a snapshot while {down:?} are down"
        ));
        self.checks.lose(id);
        self.faults.data_loss = Some(DataLoss::Corrupted(id, SNAPSHOTS_DIR.into()));
        let corruption = Corruption::State(SNAPSHOTS_DIR.into());
        self.inject(id, |injector| injector.unreadable(corruption));
        self.pass(2 * SECOND)?;
        let has_stopped = self.hosts[&id].running.is_none();
        self.ensure(!(is_needed && has_stopped), "postponed repair", || {
            format!("{id} stopped for a repair although the others are not a majority")
        })?;

        down.iter().for_each(|id| self.start(*id));
        let deadline = self.now + REPAIR_NANOS;
        while self.faults.data_loss.is_some() {
            self.ensure(self.now < deadline, "liveness", || {
                format!("{id} is not repaired although the others are a majority")
            })?;
            self.pass(100 * MILLI)?;
        }
        self.reach("unreadable old data led to a repair");
        Ok(())
    }
}
