//! Checks that requests survive leader failover: all commands submitted to the surviving members
//! are applied.

use std::fmt::Debug;
use std::time::Duration;

use littleraft::raw::RawStateMachine;

use super::calls::Call;
use super::fault::Fault;
use super::world::World;
use crate::clock::MILLI;
use crate::report::Violation;

/// The number of commands that are submitted before the leader fails. The same number is submitted
/// afterward.
const COMMANDS: u64 = 4;
/// The timeout of each command. Slow disks and split votes may require several elections.
const PATIENCE: Duration = Duration::from_secs(60);

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Makes the leader of a settled cluster fail while the other members have pending commands. A
    /// command may have an unknown outcome only if its replica installed a snapshot.
    pub(super) fn check_failover(&mut self) -> Result<(), Violation> {
        let can_be_spared = |leader: &u64| self.checks.are_enough(|other| other != *leader);
        let Some(leader) = self.leader().filter(can_be_spared) else {
            return Ok(());
        };
        let mut kinds = vec![Fault::Pause, Fault::Kill, Fault::Isolated];
        kinds.retain(|fault| self.faults.allows(*fault));
        let mut remaining = self.members();
        remaining.retain(|id| *id != leader && !self.hosts[id].setup.is_witness);
        if kinds.is_empty() || remaining.is_empty() {
            return Ok(());
        }
        let (before, kind) = (self.clients.counts, self.random.pick(&kinds));
        self.give_commands(&remaining)?;
        self.log_event(format!("{kind:?} at the leader {leader}"));
        self.break_down(leader, kind);
        self.give_commands(&remaining)?;
        while !self.clients.open.is_empty() {
            self.pass(10 * MILLI)?;
        }
        let now = self.clients.counts;
        let lost =
            2 * COMMANDS - (now.applied - before.applied) - (now.overtaken - before.overtaken);
        if lost > 0 {
            let text = format!("{lost} commands failed because of the failure of leader {leader}");
            self.violate("requests survive failover", text);
        }
        self.reach("failover without failed requests");
        self.repair(leader);
        self.start(leader);
        self.check()
    }

    fn give_commands(&mut self, remaining: &[u64]) -> Result<(), Violation> {
        for _ in 0..COMMANDS {
            let id = self.random.pick(remaining);
            let call = self.call(id).map(|call| Call::with_timeout(call, PATIENCE));
            call.into_iter().for_each(|call| self.give_command(call));
            let after = self.random.below(2 * MILLI);
            self.pass(after)?;
        }
        Ok(())
    }
}
