//! A member is restored from an older copy of its directory, and its leader tells it what it has lost (rule 1). It must remember that
//! under the leaders that follow, which don't know it.

use std::fmt::Debug;

use little_raft::cluster::ReplicaId;
use little_raft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::{Due, World};
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// ```text
    ///   first    has everything, leads again after a restart, and fails
    ///   second   was cut off, and is behind
    ///   third    restored from an older copy, and was told so before the restart
    /// ```
    ///
    /// Then the second and the third are a majority, and neither may lead: some committed entries would be lost.
    pub(super) fn remember_a_loss(
        &mut self,
        [first, second, third]: [u64; 3],
    ) -> Result<(), Violation> {
        let copy = self.seats[&third].disk.copy();
        let Some(committed) = self.leave_behind(&[second], first, first)? else {
            return Ok(());
        };
        self.say(format!(
            "{third} gets an older copy, and {second} is cut off"
        ));
        // A restored copy breaks what the usual checks take for granted.
        self.ledger.open().is_closed = true;
        self.break_down(third, Fault::Kill);
        self.replace_disk(third, copy);
        self.start(third);
        let is_told = |world: &Self| world.seats[&third].durable.look().has_lost();
        if !self.step_until(is_told)? {
            return Ok(());
        }
        self.silence(first);
        self.start(first);
        let is_heard = |world: &Self| {
            let third = world.seats[&third].running.as_ref();
            let heard = third.and_then(|replica| replica.progress().leader);
            heard == Some(ReplicaId(first)) && world.says_to_lead(first)
        };
        let is_led = self.step_until(is_heard)?;
        self.silence(first);
        let running = self.seats[&third].running.as_ref();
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
                .find(|id| self.says_to_lead(*id));
            self.ensure(leads.is_none(), "a loss is remembered", || {
                format!("{leads:?} leads, and only {first} has all that is committed")
            })?;
        }
        self.reach("a loss was remembered under the next leader");
        Ok(())
    }

    /// Ends a replica. What it has sent doesn't arrive: the entries that the other lacks would be among that.
    fn silence(&mut self, id: u64) {
        self.break_down(id, Fault::Kill);
        let is_its = |due: &Due| matches!(due, Due::Arrive(message) if message.from.0 == id);
        self.due.retain(|_, due| !is_its(due));
    }
}
