//! Scenario: a running replica finds corruption in its log or a snapshot, and repairs it in place.
//! The replica must keep running, and must then be able to restart from its own disk.

use std::ffi::OsStr;
use std::fmt::Debug;

use little_raft::raw::RawStateMachine;
use little_raft_engine::{EngineInput, Finding};

use super::corruption::Corruption;
use super::fault::Fault;
use super::world::World;
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

/// The deadline for the repair.
const REPAIR_NANOS: u64 = 30 * SECOND;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Corrupts up to three files of one replica in a settled cluster, and runs the repair.
    pub(super) fn repair_in_place(&mut self) -> Result<(), Violation> {
        if !self.faults.allows(Fault::Rot) || self.data_loss.is_some() {
            return Ok(());
        }
        let members = self.members();
        let id = self.random.pick(&members);
        // The previous scenario may have left a replacement unfinished.
        let mut replaced = self
            .checks
            .members()
            .members
            .iter()
            .filter_map(|it| it.replaces);
        if replaced.any(|it| it.0 == id) {
            return Ok(());
        }
        for _ in 0..self.random.between(1, 3) {
            self.corrupt_log_or_snapshot(id);
        }
        let deadline = self.now + REPAIR_NANOS;
        while let Some(finding) = self.scan(id) {
            if self.now > deadline {
                self.violate("liveness", format!("{id} does not repair {finding:?}"));
            }
            self.reach(match finding {
                Finding::CorruptLog { .. } => "corrupt log repaired in place",
                Finding::CorruptSnapshot { .. } => "corrupt snapshot repaired in place",
            });
            // A durable state machine may persist its state only after further commands.
            if self.clients.open.is_empty() {
                self.request_command(self.leader().unwrap_or(id));
            }
            let next_scan = self.now + self.random.between(MILLI, 100 * MILLI);
            while self.now < next_scan {
                self.step()?;
            }
        }
        // The corruption was not recorded as data loss, so a failed restart is a violation.
        self.cut_power(id);
        Ok(())
    }

    fn corrupt_log_or_snapshot(&mut self, id: u64) {
        let disk = self.hosts[&id].disk.clone();
        let mut paths = disk.paths();
        paths.retain(|path| {
            let extension = path.extension().and_then(OsStr::to_str);
            matches!(extension, Some("log" | "snapshot"))
        });
        let path = self.random.pick(&paths);
        let kinds = [Corruption::Bit, Corruption::Zeros, Corruption::Garbage];
        let kind = self.random.pick(&kinds);
        if let Some(at) = kind.inject(&disk, &path, &mut self.random) {
            let file = path.display();
            self.log_event(format!("{kind:?} at byte {at} of {file} of running {id}"));
        }
    }

    /// Runs the storage's maintenance and one scan, and passes any finding to the engine.
    pub(super) fn scan(&mut self, id: u64) -> Option<Finding> {
        let running = self.host(id).running.as_mut();
        let scanned = running
            .ok_or("it has stopped".to_owned())
            .and_then(|running| {
                running.rest()?;
                Ok(running.scrubber().scan(&mut |_| true))
            });
        let finding = scanned.unwrap_or_else(|error| {
            self.violate("repair in place", format!("{id} cannot continue: {error}"));
            None
        })?;
        self.give(id, EngineInput::Scrubbed(finding));
        Some(finding)
    }
}
