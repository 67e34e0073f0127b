//! The repair of a corrupt replica, and the checks of its effects.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft::error::{StartError, StopReason};
use littleraft::internal::{MemberFile, Repairer};
use littleraft_core::{Member, ReplicaId};
use littleraft_testing::internal::disk::{LOG_DIR, STATE_DIR};

use super::World;
use crate::host::Repair;
use crate::host::process::Phase;
use crate::state_machine::Simulated;

/// The inner and the outer copy of the member file.
const MEMBER_FILES: [&str; 2] = ["/replica/members", "/replica.member"];

impl<M: Simulated> World<'_, M> {
    /// Reads the member file of a host, without being affected by its faults.
    pub(super) fn member_file(&self, id: u64) -> Option<MemberFile> {
        self.read_member_file(id, &MEMBER_FILES)
    }

    /// Returns the members that both copies of the member file list.
    pub(crate) fn recorded_members(&self, id: u64) -> Option<Vec<Member>> {
        let [inner, outer] = MEMBER_FILES.map(|path| self.read_member_file(id, &[path]));
        let file = inner.filter(|inner| Some(inner) == outer.as_ref())?;
        Some(file.members.members)
    }

    /// Returns whether the member file lists the committed members.
    pub(crate) fn has_current_member_file(&self, id: u64) -> bool {
        self.recorded_members(id).as_ref() == Some(&self.checks.members().members)
    }

    fn read_member_file(&self, id: u64, copies: &[&str]) -> Option<MemberFile> {
        let disk = Arc::new(self.hosts[&id].disk.copy_files(copies));
        Repairer::on(disk, LOG_DIR).member_file().ok()?
    }

    /// Returns whether the host has no member file for the cluster under test. After a swap of
    /// volumes, it may have the file of another member, which a repair must not use.
    pub(crate) fn lacks_member_file(&self, id: u64) -> bool {
        let identity = self.member_file(id).map(|file| file.identity);
        identity.is_none_or(|own| (own.cluster, own.replica) != (self.cluster, ReplicaId(id)))
    }

    /// Handles a replica that is about to begin a repair.
    pub(super) fn handle_repair(&mut self, id: u64, corruption: &StopReason) {
        if self.process(id).phase == Phase::Member {
            self.host(id).joiner = None;
        } else {
            self.handle_error(id, &corruption.to_string(), true);
        }
        let repair =
            Repair { started_at: self.now, log: self.log_files(id), state: self.state_files(id) };
        let host = self.host(id);
        if let Some(process) = &mut host.process {
            process.phase = Phase::Repairing;
            process.cluster_of_state = None;
            host.repair = Some(repair);
            host.incarnation += 1;
            self.log_event(format!("{id} begins a repair: {corruption:?}"));
        }
    }

    /// Handles a repair that has moved the data aside.
    pub(super) fn finish_move(&mut self, id: u64) {
        let point = "corrupted data moved aside";
        self.reach(point);
        let repair = self.host(id).repair.take();
        let waited = repair.map_or(0, |repair| self.now - repair.started_at);
        if self.disks.is_some() && waited > 30 * self.election_nanos() {
            self.reach("repair waited more than 30 election timeouts");
        }
        self.log_event(format!("{id}: {point}"));
        self.host(id).incarnation += 1;
    }

    /// Handles a repair that has failed permanently.
    pub(super) fn abandon_repair(&mut self, id: u64, error: &StartError) {
        self.log_event(format!("{id} cannot be repaired: {error}"));
        self.host(id).last_error = error.to_string();
        if self.disks.is_some() {
            self.check_abandoned(id, error);
        } else if self.lacks_member_file(id) {
            self.leave_to_operator(id);
        } else if self.checks.members().member(ReplicaId(id)).is_some() {
            self.violate("repair", format!("replica {id} gave up: {error}"));
        }
    }

    /// Returns the files of the host's log, without its snapshots and its member file.
    fn log_files(&self, id: u64) -> Vec<PathBuf> {
        let mut paths = self.hosts[&id].disk.paths();
        paths.retain(|path| {
            let is_segment = path.extension().is_some_and(|extension| extension == "wal");
            let is_log = is_segment || path.ends_with("identity") || path.ends_with("manifest");
            is_log && path.parent() == Some(Path::new(LOG_DIR))
        });
        paths
    }

    fn state_files(&self, id: u64) -> Vec<PathBuf> {
        let mut paths = self.hosts[&id].disk.paths();
        paths.retain(|path| path.starts_with(STATE_DIR));
        paths
    }

    /// Checks that a repair moves data only after the cluster of that data has admitted the new
    /// data directory.
    pub(super) fn check_moved_data(&mut self, id: u64) {
        let host = &self.hosts[&id];
        let Some(repair) = &host.repair else {
            return;
        };
        let has_moved_log = self.log_files(id) != repair.log;
        if !has_moved_log && self.state_files(id) == repair.state {
            return;
        }
        if has_moved_log {
            host.durable.forget();
            self.bootstrap.wiped.insert(id);
        }
        let is_admitted = host.joiner.is_some_and(|(new, _)| self.checks.has_admitted(new));
        if self.disks.is_some() && !self.record_move(id, is_admitted) {
            return;
        }
        if !is_admitted {
            let text = format!("replica {id} moved its data before its cluster had admitted it");
            self.violate("admission before repair", text);
        }
    }
}
