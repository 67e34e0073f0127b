//! Scenario: a leader in a joint membership can reach a majority of the new voters, while the old
//! voters elect another leader. The old leader must not serve reads.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use littleraft::config::Timing;
use littleraft::membership::{ReplicaId, Role};
use littleraft::raw::RawStateMachine;
use littleraft_core::Change;

use super::fault::Fault;
use super::world::World;
use crate::clock::SECOND;
use crate::report::Violation;

/// The old leader's timeouts during the scenario. With the normal timeouts, the old leader would
/// almost always step down before a new leader is elected.
const PATIENT: Timing = Timing {
    heartbeat: Duration::from_millis(50),
    election: Duration::from_millis(600),
};

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// ```text
    ///   leader, new    are a majority of the new voters
    ///   old, third     are a majority of the old voters, and never see that `new` replaces `old`
    /// ```
    pub(super) fn read_with_half_a_quorum(&mut self) -> Result<(), Violation> {
        let is_allowed = self.faults.allows(Fault::TornChange) && !self.may_lose_contact();
        let mut others = self.members();
        let may_lead = |id: &u64| self.may_lead(*id);
        let are_three = others.len() == 3 && others.iter().all(may_lead);
        let Some(leader) = self.leader().filter(|_| is_allowed && are_three) else {
            return Ok(());
        };
        // Skip half of the runs, because the final scenarios need clusters that still have their
        // initial members.
        if self.random.chance(500) {
            return Ok(());
        }
        others.retain(|id| *id != leader);
        let new = self.begin_replacement(leader, others[0]);
        if self.step_until(|world| world.is_promoting(leader, new))? {
            self.log_event(format!(
                "{leader} and {new} are partitioned from {others:?}"
            ));
            self.part(&BTreeSet::from([leader, new]), SECOND);
            self.drop_partitioned_messages();
            self.read_once_replaced(leader)?;
        }
        self.repair_all();
        Ok(())
    }

    /// Starts replacing `old`, and returns the ID of the new replica.
    fn begin_replacement(&mut self, leader: u64, old: u64) -> u64 {
        let new = self.new_replica(false);
        let mut change = self.joining(new);
        if let Change::Add(member) = &mut change {
            member.replaces = Some(ReplicaId(old));
        }
        self.propose_change(leader, vec![change], None);
        new
    }

    fn is_promoting(&self, leader: u64, new: u64) -> bool {
        let running = self.hosts[&leader].running.as_ref();
        let member = running.and_then(|replica| replica.membership().member(ReplicaId(new)));
        member.is_some_and(|member| member.next_role == Some(Role::Voter))
    }

    fn read_once_replaced(&mut self, leader: u64) -> Result<(), Violation> {
        self.set_own_timing(leader, PATIENT);
        self.step_until(|world| world.is_replaced(leader) || !world.claims_leadership(leader))?;
        // The clients' commit index is updated in the next step.
        self.step()?;
        if self.is_replaced(leader) {
            self.request_read(leader);
            self.step_until(|world| !world.claims_leadership(leader))?;
            self.reach("read on a deposed leader in joint membership");
        }
        self.set_own_timing(leader, self.settings.timing);
        Ok(())
    }
}
