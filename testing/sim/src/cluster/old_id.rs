//! A member gets a new data directory while another replica is away. Then the two need each other for a majority (rules 13 and 14).

use std::fmt::Debug;

use little_raft::cluster::ReplicaId;
use little_raft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::World;
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// ```text
    ///   lost     is wiped, and returns under its old id; only it has the newest entry
    ///   away     knows it by its old directory
    ///   behind   lacks the newest entry
    ///   the other two are killed
    /// ```
    pub(super) fn renew_while_one_is_away(&mut self) -> Result<(), Violation> {
        let members = self.members();
        let are_all_full = members
            .iter()
            .all(|id| self.checks.members().may_lead(ReplicaId(*id)));
        let is_allowed = self.faults.allows(Fault::Wipe) && !self.may_lose_contact();
        let Ok([lost, away, behind, killed @ ..]) =
            <[u64; 5]>::try_from(self.in_any_order(members))
        else {
            return Ok(());
        };
        if !is_allowed || !are_all_full || !self.can_be_spared(lost) {
            return Ok(());
        }
        self.say(format!("{lost} is wiped while {away} is away"));
        self.break_down(away, Fault::Isolated);
        self.wipe(lost);
        let until = self.now + 60 * SECOND;
        while self.data_loss.is_some() && self.now < until {
            self.pass(20 * MILLI)?;
        }
        self.pass(3 * SECOND)?;
        // An operator may have taken another id.
        if self.data_loss.is_none() && self.checks.members().is_voter(ReplicaId(lost)) {
            self.break_down(behind, Fault::Isolated);
            self.commit_by(&[lost])?;
            killed
                .iter()
                .for_each(|id| self.break_down(*id, Fault::Kill));
            self.cut.clear();
            self.commit_again(
                &[lost, away, behind],
                "one was away while another got a new directory",
            )?;
            self.reach("a new directory was needed by a replica that was away");
        }
        self.repair_all();
        Ok(())
    }
}
