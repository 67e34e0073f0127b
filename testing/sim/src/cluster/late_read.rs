//! Scenario: a leader steps down while it is reading uncommitted entries from its log. A new leader
//! overwrites those entries, and the original leader is then re-elected before its read completes.
//! The re-elected leader must not send the stale entries that it has read.

use std::fmt::Debug;

use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::World;
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Runs the scenario on a settled cluster. Random faults almost never produce this sequence.
    pub(super) fn overwrite_during_read(&mut self) -> Result<(), Violation> {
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
        self.log_event(format!("{leader} will step down during a log read"));
        if self.read_uncommitted(leader, &others)?
            && let Some(successor) = self.replace_entries(leader, &others)?
        {
            self.lead_again(leader, successor)?;
        }
        self.repair_all();
        Ok(())
    }

    /// Makes the leader start a disk read of entries that no other replica has, and returns `true`
    /// on success. The leader is restarted first, because it would otherwise still have the
    /// uncommitted entries in memory and would not read them from disk.
    fn read_uncommitted(&mut self, leader: u64, others: &[u64]) -> Result<bool, Violation> {
        for id in others.iter().chain([&leader]) {
            self.break_down(*id, Fault::Isolated);
        }
        // Append the entries in several writes. At startup, the entries of the last write are
        // always loaded into memory, so only the entries of earlier writes have to be read from
        // disk.
        for _ in 0..3 {
            self.request_command(leader);
            self.pass(self.election_nanos() / 6)?;
        }
        self.break_down(leader, Fault::Kill);
        let host = self.hosts.get_mut(&leader).expect("leader should exist");
        host.setup.tail_bytes = 0;
        self.start(leader);
        self.delay_reads(leader, true);
        // The other replicas cannot reach each other, so only this replica can be elected.
        self.network.reconnect(leader);
        let leads = self.step_until(|world| world.claims_leadership(leader))?;
        self.pass(self.election_nanos() / 2)?;
        Ok(leads)
    }

    /// Waits for a successor to be elected and to overwrite the old leader's uncommitted entries.
    /// One follower is partitioned before it receives the new entries. Returns the successor if all
    /// steps succeeded.
    fn replace_entries(&mut self, leader: u64, others: &[u64]) -> Result<Option<u64>, Violation> {
        self.network.cut.clear();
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
        self.network.cut.clear();
        self.break_down(behind, Fault::Isolated);
        self.drop_partitioned_messages();
        Ok(self.commit_by(&[leader])?.then_some(successor))
    }

    /// Transfers leadership back to the original leader, which then reads the same log indexes
    /// again to send them to the partitioned follower.
    fn lead_again(&mut self, leader: u64, successor: u64) -> Result<(), Violation> {
        self.delay_reads(leader, false);
        self.request_transfer(successor, Some(ReplicaId(leader)), Some(successor));
        self.step_until(|world| world.operator.transfers.is_empty())?;
        Ok(())
    }

    /// Starts or stops holding back the results of a running replica's log reads.
    pub(super) fn delay_reads(&mut self, id: u64, are_delayed: bool) {
        if let Some(running) = &self.hosts[&id].running {
            let term = running.raft().term();
            self.with_process(id, |process| process.log_reads.hold_all(are_delayed, term));
        }
    }
}
