//! A disk that hangs forever. The other replicas go on, until the operator kills this one.

use std::fmt::Debug;

use little_raft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::World;
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

/// The time within which the others must commit something.
const WITHOUT_NANOS: u64 = 10 * SECOND;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Hangs the disk of one replica of a group that is at rest and can lose any replica.
    pub(super) fn hang_a_disk(&mut self) -> Result<(), Violation> {
        let members = self.members();
        let mut spared = members.clone();
        spared.retain(|id| self.can_be_spared(*id));
        // In half of the runs it is the leader.
        if self.random.chance(500) {
            spared.retain(|id| self.says_to_lead(*id));
        }
        if !self.faults.allows(Fault::HungDisk) || spared.is_empty() {
            return Ok(());
        }
        let id = self.random.pick(&spared);
        self.say(format!("the disk of {id} hangs for ever"));
        self.standstill(id).disk_hangs = true;
        // A leader may notice it before there is any work.
        let until = self.now + self.random.below(400 * MILLI);
        while self.now < until {
            self.step()?;
        }
        let others: Vec<u64> = members.into_iter().filter(|other| *other != id).collect();
        self.commit_without(id, &others)?;
        self.reach("a disk hung for ever, and the others went on");
        self.cut_power(id);
        Ok(())
    }

    fn commit_without(&mut self, id: u64, others: &[u64]) -> Result<(), Violation> {
        let (before, until) = (self.clients.counts.applied, self.now + WITHOUT_NANOS);
        while self.clients.counts.applied == before {
            if self.now > until {
                let text = format!("the disk of {id} hangs, and {others:?} commit nothing");
                self.violate("liveness", text);
            }
            if self.clients.open.is_empty() {
                let other = self.random.pick(others);
                self.ask_of(other);
            }
            self.step()?;
        }
        Ok(())
    }
}
