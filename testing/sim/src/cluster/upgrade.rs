//! A rolling upgrade under faults.
//!
//! The old binary supports version 1 of the state machine. The new binary supports version 2, which
//! adds a new kind of command. Any restart may upgrade a replica or roll it back.

use std::collections::BTreeSet;
use std::fmt::Debug;

use little_raft::Context;
use little_raft::error::{StartError, StopReason};
use little_raft::raw::RawStateMachine;

use super::ledger::{Incarnation, Ledger};
use super::world::{SimEvent, World};
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

pub(super) const OLD: u32 = 1;
pub(super) const NEW: u32 = 2;

const RAISED: &str = "version raised during faults";
const ROLLED_BACK: &str = "replica rolled back";
const LOCKED_OUT: &str = "outdated binary rejected";
pub(super) const REJECTED: &str = "command required a newer version";

/// The binary that is installed for a replica.
#[derive(Default)]
pub(super) struct Binary {
    is_new: bool,
    /// Whether the new binary has ever been installed.
    was_new: bool,
}

/// The progress of the upgrade, as observed by the state machines.
#[derive(Debug, Default)]
pub(super) struct Observed {
    /// The highest version under which a command was applied.
    pub(super) version: u32,
    /// The tags of the commands that need the new version.
    pub(super) new_commands: BTreeSet<u64>,
}

impl Ledger {
    /// Checks that a binary may apply a command in this context.
    pub(super) fn check_version(
        &mut self,
        by: Incarnation,
        binary: u32,
        tag: u64,
        context: &Context,
    ) {
        let Context { index, version, .. } = *context;
        self.upgrade.version = self.upgrade.version.max(version);
        if version > binary {
            let text = format!(
                "{by} supports only version {binary}, but applied index {index} at version \
                 {version}"
            );
            self.violate("versions", text);
        }
        if version < NEW && self.upgrade.new_commands.contains(&tag) {
            let text = format!(
                "{by} applied a command that requires the new version at index {index}, but \
                 the cluster version was {version}"
            );
            self.violate("versions", text);
        }
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Returns the version that the replica's binary supports.
    pub(super) fn binary_version(&self, id: u64) -> u32 {
        match (self.upgrades, self.hosts[&id].binary.is_new) {
            (false, _) => M::VERSION,
            (true, false) => OLD,
            (true, true) => NEW,
        }
    }

    /// Chooses the binary with which a replica starts.
    pub(super) fn install_binary(&mut self, id: u64) {
        // The cluster must first be established with the old binary.
        if !self.upgrades || self.holdout == Some(id) || self.ledger.open().last() == 0 {
            return;
        }
        let is_new = !self.injects_faults || self.random.chance(800);
        let binary = &mut self
            .hosts
            .get_mut(&id)
            .expect("replica should exist")
            .binary;
        binary.was_new |= is_new;
        if std::mem::replace(&mut binary.is_new, is_new) && !is_new {
            self.reach(ROLLED_BACK);
        }
    }

    /// Restarts one replica that runs the old binary, and schedules the next step of the upgrade.
    pub(super) fn continue_upgrade(&mut self) {
        if !self.upgrades || !self.injects_faults {
            return;
        }
        let old = self
            .running()
            .find(|id| self.is_outdated(*id) && self.holdout != Some(*id));
        if let Some(id) = old.filter(|_| self.ledger.open().last() > 0) {
            self.stop(id, self.hosts[&id].start);
        }
        let after = self.random.between(100 * MILLI, 2 * SECOND);
        self.at(after, SimEvent::Upgrade);
    }

    fn is_outdated(&self, id: u64) -> bool {
        let host = &self.hosts[&id];
        !host.binary.is_new && !host.setup.is_witness
    }

    /// Returns whether this error reports that the binary is too old for the cluster version.
    pub(super) fn is_too_old(&self, error: &str) -> bool {
        let (binary_version, cluster_version) = (OLD, NEW);
        let at_start = StartError::BinaryTooOld {
            binary_version,
            cluster_version,
        };
        let later = StopReason::BinaryTooOld {
            binary_version,
            cluster_version,
        };
        self.upgrades && (error == at_start.to_string() || error == later.to_string())
    }

    /// Handles a replica whose binary is too old. This is allowed only if the replica was rolled
    /// back, or if it joined after the upgrade.
    pub(super) fn lock_out(&mut self, id: u64) {
        self.reach(LOCKED_OUT);
        self.holdout.take_if(|holdout| *holdout == id);
        self.log_event(format!("the binary of {id} is too old"));
        let host = &self.hosts[&id];
        if !host.binary.was_new && !host.setup.bootstrap.initial_members.is_empty() {
            let text =
                format!("the version increased, but replica {id} has never run the new binary");
            self.violate("version gating", text);
        }
        self.hosts[&id].disk.survive_kill();
        self.down(id);
    }

    /// Upgrades the remaining replicas after all faults have ended. The cluster version must then
    /// increase.
    pub(super) fn finish_upgrade(&mut self) -> Result<(), Violation> {
        if !self.upgrades {
            return Ok(());
        }
        if self.ledger.open().upgrade.version == NEW {
            self.reach(RAISED);
        }
        let old = Vec::from_iter(self.running().filter(|id| self.is_outdated(*id)));
        for id in old.into_iter().rev() {
            self.pass(2 * self.election_nanos())?;
            self.holdout.take_if(|holdout| *holdout == id);
            self.stop(id, self.hosts[&id].start);
            self.settle()?;
        }
        self.holdout = None;
        self.pass(10 * self.election_nanos())?;
        self.settle()?;
        let versions = self
            .members_running()
            .filter_map(|replica| replica.cluster_version());
        if let Some(version) = versions.min().filter(|version| *version < NEW) {
            let text = format!("all members are upgraded, but the version is still {version}");
            self.violate("upgrade completion", text);
        }
        self.check()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Coverage, Histogram, Simulation};

    #[test]
    fn rolling_upgrade_survives_faults() {
        let mut simulation =
            Simulation::new(Histogram::default, |chance| vec![chance.below(200) as u8]);
        simulation.options.upgrade = true;
        let mut coverage = Coverage::default();
        for seed in 1..=12 {
            let report = simulation.run(seed);
            if let Some(Violation { invariant, what }) = report.violation {
                panic!(
                    "{invariant}: {what}\nReproduce it with `--upgrade --start {seed} --seeds 1`."
                );
            }
            coverage.add(&report.coverage);
        }
        for situation in [RAISED, ROLLED_BACK, LOCKED_OUT, REJECTED] {
            let count = coverage.counts().find(|(name, _)| *name == situation);
            assert!(count.is_some(), "never reached: {situation}");
        }
    }
}
