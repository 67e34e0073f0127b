//! A leader loses its place while it reads entries that are not committed. Others replace them, and it leads again before the
//! read ends. Then it must not send what it has read.

use std::fmt::Debug;

use little_raft::cluster::ReplicaId;
use little_raft::raw::RawStateMachine;
use little_raft_engine::{Answer, EngineInput, TransferRequest};

use super::fault::Fault;
use super::world::World;
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Leads a group at rest through these steps. Random faults hardly ever take them all.
    pub(super) fn replace_what_is_read(&mut self) -> Result<(), Violation> {
        let is_allowed = self.faults.allows(Fault::LateRead) && !self.may_lose_contact();
        let can_be_spared = |leader: &u64| self.checks.are_enough(|other| other != *leader);
        let Some(leader) = self.leader().filter(can_be_spared) else {
            return Ok(());
        };
        if !is_allowed || !self.environment.has_no_cache() {
            return Ok(());
        }
        let mut others = self.members();
        others.retain(|id| *id != leader);
        self.say(format!("{leader} is to lose its place while it reads"));
        if self.read_uncommitted(leader, &others)?
            && let Some(successor) = self.replace_entries(leader, &others)?
        {
            self.lead_again(leader, successor)?;
        }
        self.repair_all();
        Ok(())
    }

    /// Lets the leader begin to read entries that only it has. Returns whether it does. Entries that are not committed are in
    /// memory until a restart.
    fn read_uncommitted(&mut self, leader: u64, others: &[u64]) -> Result<bool, Violation> {
        for id in others.iter().chain([&leader]) {
            self.break_down(*id, Fault::Isolated);
        }
        // A start always reads the last write into memory, so there are several.
        for _ in 0..3 {
            self.ask_for_command(leader);
            self.pass(self.election_nanos() / 6)?;
        }
        self.break_down(leader, Fault::Kill);
        let seat = self.seats.get_mut(&leader).expect("it led");
        seat.setup.tail_bytes = 0;
        self.start(leader);
        self.delay_reads(leader, true);
        // The others don't hear each other, so only it can be elected.
        self.cut.retain(|link| link.0 != leader && link.1 != leader);
        let leads = self.step_until(|world| world.says_to_lead(leader))?;
        self.pass(self.election_nanos() / 2)?;
        Ok(leads)
    }

    /// Lets the others elect a successor, which replaces those entries. One follower is cut off before it gets the new ones.
    /// Returns the successor if all that has happened.
    fn replace_entries(&mut self, leader: u64, others: &[u64]) -> Result<Option<u64>, Violation> {
        self.cut.clear();
        self.break_down(leader, Fault::Isolated);
        let successor = |world: &Self| world.leader().filter(|id| *id != leader);
        self.step_until(|world| successor(world).is_some())?;
        let Some(successor) = successor(self) else {
            return Ok(None);
        };
        let can_be_spared =
            |id: &&u64| **id != successor && self.checks.are_enough(|other| other != **id);
        let Some(&behind) = others.iter().find(can_be_spared) else {
            return Ok(None);
        };
        self.cut.clear();
        self.break_down(behind, Fault::Isolated);
        self.lose_what_is_cut();
        Ok(self.commit_by(&[leader])?.then_some(successor))
    }

    /// Gives leadership back. The leader then reads the same indexes for the follower that was cut off.
    fn lead_again(&mut self, leader: u64, successor: u64) -> Result<(), Violation> {
        self.delay_reads(leader, false);
        let (answer, pending) = Answer::new();
        self.handovers.push((successor, pending));
        let to = Some(ReplicaId(leader));
        let request = TransferRequest { to, answer };
        self.give(successor, EngineInput::TransferLeadership(request));
        self.step_until(|world| world.handovers.is_empty())?;
        Ok(())
    }

    fn delay_reads(&mut self, id: u64, are_delayed: bool) {
        let seat = self.seats.get_mut(&id).expect("it is seated");
        if let Some(running) = &mut seat.running {
            running.delay_reads(are_delayed);
        }
    }
}
