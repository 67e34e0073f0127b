//! Scenario: a clearly worse leader is replaced, and equally slow members never trade leadership.

use std::fmt::Debug;
use std::time::Duration;

use littleraft::raw::RawStateMachine;

use super::degradation::Degradation;
use super::fault::Fault;
use super::world::World;
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

/// The time within which a slow leader must be replaced, and for which a good one must stay.
const PERIOD: u64 = 30 * SECOND;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn degrade_members(&mut self) -> Result<(), Violation> {
        if !self.faults.allows(Fault::Degraded) {
            return Ok(());
        }
        let Some(leader) = self.leader_of_full_voters()? else {
            return Ok(());
        };
        // Earlier faults may have left the members with different timeouts.
        for id in self.members() {
            self.set_own_timing(id, self.settings.timing);
        }
        self.reach(Fault::Degraded.name());
        let degradation = Degradation::generate(self.election_nanos(), &mut self.random);
        let members = &self.checks.members().members;
        let has_priorities = members.iter().any(|member| member.priority > 0);
        let may_keep_leader = match degradation {
            Degradation::ErraticDisk(_) => true,
            Degradation::Distance(_) | Degradation::Jitter(_) => has_priorities,
            _ => false,
        };
        // With clock drift, one member's pings can repeatedly fall just before the common pause, so
        // that only its round trips include that pause.
        let is_uniform =
            self.settings.drift == 0 || !matches!(degradation, Degradation::Throttled(_));
        if may_keep_leader || (self.random.chance(400) && is_uniform) {
            self.degrade(&self.members(), degradation);
            self.check_no_election(PERIOD)?;
            self.reach("equally slow members kept their leader");
        } else {
            self.degrade(&[leader], degradation);
            self.await_replacement(leader)?;
            self.check_no_election(PERIOD / 2)?;
            self.reach("slow leader replaced");
        }
        Ok(())
    }

    fn degrade(&mut self, hosts: &[u64], degradation: Degradation) {
        self.log_event(format!("{hosts:?} become slow: {degradation:?}"));
        for &id in hosts {
            let host = self.host(id);
            (host.degradation, host.was_slow_in) = (Some(degradation), Some(host.start));
        }
    }

    fn await_replacement(&mut self, slow: u64) -> Result<(), Violation> {
        let until = self.now + PERIOD;
        while self.leader().is_none_or(|leader| leader == slow) {
            self.ensure(self.now < until, "slow leader is replaced", || {
                format!("{slow} is still the leader")
            })?;
            self.write_and_wait()?;
        }
        Ok(())
    }

    fn check_no_election(&mut self, duration: u64) -> Result<(), Violation> {
        let (elections, until) = (self.leaders.len(), self.now + duration);
        while self.now < until {
            self.write_and_wait()?;
            self.ensure(self.leaders.len() == elections, "leader stability", || {
                "leadership moved, although no member is faster than the leader".into()
            })?;
        }
        Ok(())
    }

    fn write_and_wait(&mut self) -> Result<(), Violation> {
        let id = self.random.pick(&Vec::from_iter(self.running()));
        if let Some(call) = self.call(id) {
            self.give_command(call.with_timeout(Duration::from_nanos(2 * PERIOD)));
        }
        self.pass(300 * MILLI)
    }
}
