//! Data loss on one replica, caused by a wiped disk or a corrupted file. The replica either repairs
//! itself (`repair.rs`) or is replaced by the operator, possibly under the same ID. Until the
//! repair or replacement is complete, no other replica loses data and no other member is removed.

use std::ffi::OsStr;
use std::path::Path;

use littleraft::membership::ReplicaId;
use littleraft_core::Membership;
use littleraft_testing::internal::disk::{LOG_DIR, SNAPSHOTS_DIR, STATE_DIR, SimDisk};

use super::World;
use crate::clock::{MILLI, SECOND};
use crate::events::SimEvent;
use crate::fault::DataLoss;
use crate::settings::setup::Mode;
use crate::state_machine::Simulated;

impl<M: Simulated> World<'_, M> {
    /// Returns whether a file of this replica is corrupted.
    pub(crate) fn is_corrupted(&self, id: u64) -> bool {
        match self.faults.data_loss {
            Some(DataLoss::Undetected(corrupted, _) | DataLoss::Detected(corrupted)) => {
                corrupted == id
            }
            _ => self.has_bad_volume(id),
        }
    }

    /// Returns whether this replica may have lost entries. This happens if the only local copy of
    /// the entries is a received snapshot, and that snapshot has been corrupted.
    pub(super) fn may_forget(&self, id: u64) -> bool {
        let Some(DataLoss::Undetected(corrupted, path)) = &self.faults.data_loss else {
            return false;
        };
        *corrupted == id && path.extension() == Some(OsStr::new("part"))
    }

    /// Replaces the disk with an empty one and restarts the replica.
    pub(crate) fn wipe(&mut self, id: u64) {
        if let Some(DataLoss::Detected(corrupt)) = self.faults.data_loss {
            self.reach("corrupted disk wiped before repair");
            return self.wipe_volume(corrupt);
        }
        if self.may_lose_again(id) {
            self.reach("disk wiped during repair");
        } else if !self.can_tolerate_loss(id) {
            return;
        }
        self.reach("disk wiped");
        // A sole initial member would bootstrap again unless its member file lists the others.
        let keeps_file = self.has_current_member_file(id) && self.random.chance_permille(600);
        self.wipe_volume(id);
        if keeps_file {
            return;
        }
        self.reach("disk wiped with the member file");
        self.replace_disk(id, SimDisk::default());
        let is_removed = self.random.chance_permille(400);
        if is_removed || self.initial_members.len() == 1 {
            self.make_idle(id);
        }
        // The operator may remove the member while it is already rejoining.
        if is_removed {
            self.faults.data_loss = Some(DataLoss::Lost(id));
            self.enqueue(SECOND, SimEvent::Operate);
        }
    }

    /// Deletes all files of a replica except the outer member file, and restarts it.
    pub(crate) fn wipe_volume(&mut self, id: u64) {
        self.kill(id);
        self.hosts[&id].disk.detach(&[LOG_DIR, STATE_DIR]);
        self.lose_directory(id);
        if matches!(self.faults.data_loss, None | Some(DataLoss::Detected(_))) {
            self.faults.data_loss = Some(DataLoss::Repairing(id));
        }
    }

    /// Records that a stopped replica has no log, and creates a new data directory at its next
    /// startup.
    pub(crate) fn lose_directory(&mut self, id: u64) {
        self.checks.record_loss(id);
        let host = self.host(id);
        host.durable.forget();
        host.is_decommissioned = false;
    }

    /// Configures a replica to wait until a cluster lists it.
    pub(crate) fn make_idle(&mut self, id: u64) {
        let setup = &mut self.host(id).setup;
        setup.mode = Mode::Idle;
        setup.initializes = false;
    }

    /// Returns whether this member can safely lose its disk a second time. That is the case while
    /// the member is being repaired and the cluster does not yet depend on its new disk.
    pub(crate) fn may_lose_again(&self, id: u64) -> bool {
        let own = self.hosts[&id].member_id();
        let votes = |membership: &Membership| own.is_some_and(|own| membership.votes(own));
        self.faults.data_loss == Some(DataLoss::Repairing(id))
            && (self.checks.is_lost(id) || own.is_some())
            && !self.checks.memberships().iter().any(votes)
    }

    /// Records that a replica has started. If it has kept its log despite the corruption, it must
    /// again have every entry that it acknowledged.
    pub(super) fn record_start(&mut self, id: u64) {
        let lost_state = DataLoss::Undetected(id, SNAPSHOTS_DIR.into());
        if self.faults.data_loss != Some(lost_state)
            && self.faults.data_loss != Some(DataLoss::Detected(id))
        {
            return;
        }
        self.checks.record_repair(id);
        // The repair continues until it has its role back, even if it has kept its directory.
        self.faults.data_loss = Some(DataLoss::Repairing(id));
    }

    /// Detects the end of a repair. Called after each step.
    pub(crate) fn poll_repair(&mut self) {
        let Some(DataLoss::Detected(id) | DataLoss::Repairing(id)) = self.faults.data_loss else {
            return;
        };
        let members = self.checks.members();
        let Some(own) = members.member(ReplicaId(id)) else {
            // The member has been replaced in the meantime.
            self.faults.data_loss = None;
            self.crash(id);
            self.host(id).is_decommissioned = true;
            return;
        };
        let is_complete = self.faults.data_loss == Some(DataLoss::Repairing(id))
            && self.hosts[&id].member_id() == Some(own.member_id())
            && own.replacement.is_none()
            && !own.promote_when_caught_up
            && !members.is_joint();
        if is_complete {
            self.reach("member repaired");
            self.log_event(format!("{id} has been repaired"));
            self.faults.data_loss = None;
            self.operator.last_change = self.now;
        }
    }

    /// Handles a replica that has detected corruption. The error must name the corrupted file.
    pub(super) fn handle_corruption(&mut self, id: u64, error: &str, is_repairable: bool) {
        let portable = |text: &str| text.replace('\\', "/");
        if let Some(DataLoss::Undetected(_, path)) = self.faults.data_loss.clone()
            && !portable(error)
                .contains(&portable(&self.reported_path(id, &path).to_string_lossy()))
        {
            let text = format!(
                "the error of replica {id} does not name the corrupted file {}: {error}",
                path.display()
            );
            self.violate("corruption reporting", text);
        }
        self.reach("corruption detected");
        self.log_event(format!("{id} has detected corruption: {error}"));
        if self.hosts[&id].running.is_some() {
            self.record_fault();
        }
        if !is_repairable || !self.hosts[&id].setup.is_self_healing {
            self.leave_to_operator(id);
        } else if self.disks.is_none() {
            self.faults.data_loss = Some(DataLoss::Detected(id));
        }
    }

    /// Stops a member whose corruption cannot be repaired automatically.
    pub(super) fn leave_to_operator(&mut self, id: u64) {
        self.host(id).halt();
        if self.disks.is_some() {
            return self.request_wipe(id);
        }
        self.faults.data_loss = Some(DataLoss::Lost(id));
        self.host(id).is_decommissioned = true;
        self.enqueue(MILLI, SimEvent::Operate);
    }

    /// Returns the path that the error must contain. For a missing snapshot, the error can only
    /// name the snapshot directory. For a received snapshot, the error names the path that the file
    /// has after installation.
    fn reported_path<'p>(&self, id: u64, path: &'p Path) -> &'p Path {
        let is_deleted = !self.hosts[&id].disk.paths().iter().any(|existing| existing == path);
        match path.extension().and_then(OsStr::to_str) {
            Some("snapshot") if is_deleted => path.parent().unwrap_or(path),
            Some("part") => Path::new("snapshot"),
            _ => path,
        }
    }
}
