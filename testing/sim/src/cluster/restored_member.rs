//! Scenario: a member is restored from an outdated backup, and the leader notifies the member that
//! the member's log is missing entries. The member must persist this information, because later
//! leaders have no record of the loss.

use std::fmt::Debug;

use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::{SimEvent, World};
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// ```text
    ///   first    has all data, is re-elected after a restart, and then fails
    ///   second   was partitioned, and is lagging
    ///   third    restored from a backup, and notified of its loss before the restart
    /// ```
    ///
    /// Runs the scenario. At the end of the scenario, the second and third replicas form a
    /// majority. However, neither of them is allowed to become the leader, because both are missing
    /// committed entries.
    pub(super) fn remember_a_loss(
        &mut self,
        [first, second, third]: [u64; 3],
    ) -> Result<(), Violation> {
        let copy = self.hosts[&third].disk.copy();
        let Some(committed) = self.leave_behind(&[second], first, first)? else {
            return Ok(());
        };
        self.log_event(format!(
            "{third} is restored from an outdated backup, and {second} is partitioned"
        ));
        // Restoring a backup violates the assumptions of the usual checks.
        self.ledger.open().is_closed = true;
        self.break_down(third, Fault::Kill);
        self.replace_disk(third, copy);
        self.start(third);
        let is_told = |world: &Self| world.hosts[&third].durable.look().has_lost();
        if !self.step_until(is_told)? {
            return Ok(());
        }
        self.drop_messages_from(first);
        self.start(first);
        let is_in_contact = |world: &Self| {
            let third = world.hosts[&third].running.as_ref();
            let leader = third.and_then(|replica| replica.progress().leader);
            leader == Some(ReplicaId(first)) && world.claims_leadership(first)
        };
        let is_led = self.step_until(is_in_contact)?;
        self.drop_messages_from(first);
        let running = self.hosts[&third].running.as_ref();
        let has_all = running.is_none_or(|replica| replica.progress().last >= committed);
        if !is_led || has_all {
            return Ok(());
        }
        self.repair(second);
        let until = self.now + 5 * SECOND;
        while self.now < until {
            self.pass(20 * MILLI)?;
            let leads = [second, third]
                .into_iter()
                .find(|id| self.claims_leadership(*id));
            self.ensure(leads.is_none(), "data loss tracking", || {
                format!("{leads:?} became leader, but only {first} has all committed entries")
            })?;
        }
        self.reach("data loss remembered under the next leader");
        Ok(())
    }

    /// Kills a replica and drops its in-flight messages. Otherwise, those messages could deliver
    /// the missing entries to the restored member.
    fn drop_messages_from(&mut self, id: u64) {
        self.break_down(id, Fault::Kill);
        let is_its = |due: &SimEvent| matches!(due, SimEvent::Arrive(_, message) if message.from.replica.0 == id);
        self.queue.cancel(is_its);
    }
}
