//! Scenario: a member gets a new data directory while another replica is offline. Afterward, both
//! replicas are needed to form a majority.

use std::fmt::Debug;

use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::World;
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// ```text
    ///   lost     is wiped, and returns under its old id; only it has the newest entry
    ///   away     still expects the old data directory of `lost`
    ///   behind   lacks the newest entry
    ///   the other two are killed
    /// ```
    pub(super) fn replace_while_one_is_away(&mut self) -> Result<(), Violation> {
        let members = self.members();
        let are_all_full = members.iter().all(|id| self.may_lead(*id));
        let is_allowed = self.faults.allows(Fault::Wipe) && !self.may_lose_contact();
        let Ok([lost, away, behind, killed @ ..]) =
            <[u64; 5]>::try_from(self.in_any_order(members))
        else {
            return Ok(());
        };
        if !is_allowed || !are_all_full || !self.can_be_spared(lost) {
            return Ok(());
        }
        self.log_event(format!("{lost} is wiped while {away} is offline"));
        self.break_down(away, Fault::Isolated);
        self.wipe(lost);
        let until = self.now + 60 * SECOND;
        while self.faults.data_loss.is_some() && self.now < until {
            self.pass(20 * MILLI)?;
        }
        self.ensure(self.faults.data_loss.is_none(), "repair", || {
            format!("a majority is healthy, but {}", self.unsettled())
        })?;
        self.pass(3 * SECOND)?;
        // The operator may have used a different ID for the replacement.
        if self.checks.members().is_voter(ReplicaId(lost)) {
            self.break_down(behind, Fault::Isolated);
            self.commit_by(&[lost])?;
            killed
                .iter()
                .for_each(|id| self.break_down(*id, Fault::Kill));
            self.network.cut.clear();
            self.commit_again(
                &[lost, away, behind],
                "one replica was offline while another got a new data directory",
            )?;
            self.reach("quorum with a member replaced while a peer was offline");
        }
        self.repair_all();
        Ok(())
    }
}
