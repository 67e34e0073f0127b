//! Checks that a healthy leader keeps its leadership when any one other replica fails, even if the
//! cluster is idle.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::World;
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Takes one follower of a settled cluster offline for several election timeouts, and then
    /// brings it back online. The leader must not change.
    pub(super) fn check_leader_stability(&mut self) -> Result<(), Violation> {
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let kinds = [
            Fault::Pause,
            Fault::HungDisk,
            Fault::Kill,
            Fault::Isolated,
            Fault::OneWay,
        ];
        let kinds = kinds.into_iter().filter(|fault| self.faults.allows(*fault));
        let kinds: Vec<Fault> = kinds.collect();
        let mut spared = self.members();
        spared.retain(|id| *id != leader && self.checks.are_enough(|other| other != *id));
        let mut away = None;
        if !kinds.is_empty() && !spared.is_empty() {
            let (id, kind) = (self.random.pick(&spared), self.random.pick(&kinds));
            self.log_event(format!("{kind:?} at {id} while {leader} is leader"));
            self.break_down(id, kind);
            away = Some(id);
        }
        self.stays(leader)?;
        if let Some(id) = away {
            self.repair(id);
            self.start(id);
            self.reach("follower returned without disrupting the leader");
        }
        self.stays(leader)
    }

    /// Checks that this replica remains the leader for several election timeouts.
    fn stays(&mut self, leader: u64) -> Result<(), Violation> {
        let term = self.leaders.keys().last().copied();
        let timeouts = self.random.between(1, 10);
        self.pass(timeouts * self.election_nanos())?;
        let stays = self.leader() == Some(leader) && self.leaders.keys().last().copied() == term;
        if !stays {
            let text = format!("replica {leader} lost the leadership of a settled cluster");
            self.violate("leader stability", text);
        }
        self.check()
    }
}
