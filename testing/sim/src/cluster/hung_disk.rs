//! Scenario: one replica's disk hangs indefinitely. While the disk hangs, the other replicas must
//! continue to make progress. The operator then kills the affected replica.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::World;
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

/// The deadline for the other replicas to commit a command.
const WITHOUT_NANOS: u64 = 10 * SECOND;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Makes one replica's disk hang, provided that the cluster has settled and can tolerate the
    /// loss of that replica.
    pub(super) fn hang_a_disk(&mut self) -> Result<(), Violation> {
        let members = self.members();
        let mut spared = members.clone();
        spared.retain(|id| self.can_be_spared(*id));
        // Target the leader in half of the runs.
        if self.random.chance(500) {
            spared.retain(|id| self.claims_leadership(*id));
        }
        if !self.faults.allows(Fault::HungDisk) || spared.is_empty() {
            return Ok(());
        }
        let id = self.random.pick(&spared);
        self.log_event(format!("the disk of {id} hangs indefinitely"));
        self.stall(id).disk_hangs = true;
        // A leader may detect the hung disk before any command arrives.
        let until = self.now + self.random.below(400 * MILLI);
        while self.now < until {
            self.step()?;
        }
        let others: Vec<u64> = members.into_iter().filter(|other| *other != id).collect();
        self.commit_without(id, &others)?;
        self.reach("progress despite a permanently hung disk");
        self.cut_power(id);
        Ok(())
    }

    pub(super) fn commit_without(&mut self, id: u64, others: &[u64]) -> Result<(), Violation> {
        let (before, until) = (self.clients.counts.applied, self.now + WITHOUT_NANOS);
        while self.clients.counts.applied == before {
            if self.now > until {
                let text = format!("{others:?} cannot commit without {id}");
                self.violate("liveness", text);
            }
            if self.clients.open.is_empty() {
                let other = self.random.pick(others);
                self.send_request_to(other);
            }
            self.step()?;
        }
        Ok(())
    }
}
