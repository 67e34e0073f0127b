//! Crashes, wipes and corruption at any step of the bootstrap, on an unreliable network.
//!
//! The initial members may create several clusters. The first one to commit is the one under test.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;
use littleraft_core::message::Body;

use super::DiskFault;
use crate::clock::{MILLI, SECOND};
use crate::cluster::bootstrap::InitialState;
use crate::cluster::fault::Fault;
use crate::cluster::world::{SimEvent, World};
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Returns `false` if the cluster has lost its quorum of disks.
    pub(super) fn disturb_bootstrap(&mut self) -> Result<bool, Violation> {
        let (calm, mut faults) = (self.environment, Vec::new());
        self.environment = calm.with_loss();
        self.faults.allowed.0.push(Fault::Loss);
        if self.random.chance(200) {
            self.restart_founder()?;
        }
        for _ in 0..self.random.between(1, 4) {
            self.run_to_any_step()?;
            faults.extend(self.inject_bootstrap_fault());
        }
        self.environment = calm;
        self.faults.allowed.0.pop();
        if !self.await_first_commit()? {
            self.check_stuck_bootstrap(&faults)?;
            self.bootstrap_again()?;
        } else if !faults.is_empty() {
            self.reach("bootstrap completed despite disk faults");
        }
        self.await_repairs()
    }

    /// Kills all members while a reply to the founder is in flight, and restarts the founder first.
    fn restart_founder(&mut self) -> Result<(), Violation> {
        let is_reply = |due: &SimEvent| matches!(due, SimEvent::Arrive(1, message) if matches!(message.body, Body::JoinReply(_)));
        if self.step_until(|world| world.queue.iter().any(is_reply))? {
            self.reach("founder restarted before a reply arrived");
            (1..=self.hosts.len() as u64).for_each(|id| self.kill(id));
            self.start(1);
        }
        Ok(())
    }

    /// Runs until shortly after one of the milestones of the bootstrap.
    fn run_to_any_step(&mut self) -> Result<(), Violation> {
        match self.random.below(4) {
            0 => self.step_until(|world| world.joiners().next().is_some())?,
            1 | 2 => self.step_until(|world| world.running().next().is_some())?,
            _ => self.step_until(|world| world.cluster != 0)?,
        };
        let most = self.random.pick(&[1, 10, 100]);
        (0..self.random.below(most)).try_for_each(|_| self.step())
    }

    /// Injects a fault into any initial member, and returns it if it affects the disk.
    fn inject_bootstrap_fault(&mut self) -> Option<DiskFault> {
        let any = self.random.between(1, self.hosts.len() as u64);
        let id = self.random.pick(&[1, any, any]);
        let stage = match self.cluster {
            0 if self.bootstrap.candidates.is_empty() => {
                "disk fault before the cluster was created"
            }
            0 => "disk fault before the first commit",
            _ if self.joiners().count() > 0 => "disk fault before all initial members had entered",
            _ => "disk fault after the bootstrap",
        };
        let (fault, what) = match self.random.below(6) {
            0 => (DiskFault::WipedVolume, "volume wiped during the bootstrap"),
            1 => (DiskFault::WipedHost, "host wiped during the bootstrap"),
            2 => (DiskFault::LostLog, "log lost during the bootstrap"),
            3 => (DiskFault::Corruption, "corruption during the bootstrap"),
            _ => {
                self.log_event(format!("{id} is killed during the bootstrap"));
                self.reach("process killed during the bootstrap");
                self.kill(id);
                return None;
            }
        };
        self.apply_disk_fault(fault, id).then(|| {
            self.reach(stage);
            self.reach(what);
            fault
        })
    }

    fn await_first_commit(&mut self) -> Result<bool, Violation> {
        let deadline = self.now + 20 * SECOND;
        while self.cluster == 0 && self.now < deadline {
            self.pass(20 * MILLI)?;
        }
        Ok(self.cluster != 0)
    }

    /// Checks that the faults justify a bootstrap that does not complete. Crashes never do, and
    /// neither does the loss of a directory that has no data and that no cluster lists.
    fn check_stuck_bootstrap(&self, faults: &[DiskFault]) -> Result<(), Violation> {
        let candidates = &self.bootstrap.candidates;
        let has_lost_nothing = candidates.is_empty()
            && self.bootstrap.state == InitialState::Empty
            && !faults.contains(&DiskFault::Corruption);
        let mut candidates = candidates.values();
        let has_quorum =
            candidates.any(|checks| checks.are_enough_directories(|id| self.is_intact(id)));
        let is_justified = !faults.is_empty() && !has_lost_nothing && !has_quorum;
        self.ensure(is_justified, "liveness", || {
            let reasons = Vec::from_iter(self.hosts.values().map(|host| &host.last_error));
            format!("the bootstrap does not complete after {faults:?}: {reasons:#?}")
        })
    }

    /// Wipes all hosts and starts over, as an operator would if nothing was ever committed.
    fn bootstrap_again(&mut self) -> Result<(), Violation> {
        self.log_event("the operator repeats the bootstrap".into());
        self.reach("bootstrap repeated by the operator");
        for id in Vec::from_iter(self.hosts.keys().copied()) {
            self.stop_host(id);
            self.wipe_host(id);
        }
        self.queue.cancel(|due| matches!(due, SimEvent::Arrive(..)));
        self.bootstrap.wiped.clear();
        self.start_initial_members();
        let has_committed = self.await_first_commit()?;
        self.ensure(has_committed, "liveness", || {
            "empty members do not bootstrap a cluster".into()
        })
    }
}
