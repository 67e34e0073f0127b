//! Tracks the volumes of the disk-fault mode, and checks that intact data is never lost.
//!
//! Foreign state needs no check of its own, because the ledger compares the digest of each replica
//! of the original cluster before and after every command.

use std::path::{Path, PathBuf};

use littleraft::error::{StartError, StopReason};
use littleraft::internal::FatalCause;
use littleraft_core::MemberId;
use littleraft_testing::internal::disk::{LOG_DIR, STATE_DIR};
use littleraft_wal::Disk;

use super::World;
use crate::state_machine::Simulated;
use crate::state_machine::probe::{divergence_marker, is_paused};
use crate::volumes::{CommitWatch, Disks, Volume};

/// The directory in which a repair keeps the old data.
const OLD_DATA_DIR: &str = "/replica/corrupt";

impl<M: Simulated> World<'_, M> {
    pub(crate) fn disks(&mut self) -> &mut Disks {
        self.disks.as_mut().expect("the disk-fault mode should be enabled")
    }

    pub(crate) fn volume(&mut self, id: u64) -> &mut Volume {
        self.disks().mounted.entry(id).or_default()
    }

    /// Marks the volumes of the other clusters that a disturbed bootstrap has created.
    pub(super) fn mark_foreign_volumes(&mut self) {
        let cluster = self.cluster;
        for volume in self.disks().mounted.values_mut() {
            if volume.cluster.is_some_and(|own| own != cluster) {
                volume.is_foreign = true;
                volume.has_intact_state = false;
            }
        }
    }

    /// Records that this member cannot rejoin until the operator wipes it.
    pub(super) fn request_wipe(&mut self, id: u64) {
        self.volume(id).needs_operator = true;
    }

    /// Returns whether the intact directories suffice for the cluster to make progress, even
    /// without that of the member `without`.
    pub(crate) fn has_quorum_of_disks(&self, without: Option<u64>) -> bool {
        self.checks.can_make_progress_on(|id| self.is_intact(id) && without != Some(id.replica.0))
    }

    /// Returns whether this data directory is mounted, and no fault has affected it.
    pub(crate) fn is_intact(&self, id: MemberId) -> bool {
        let volume = self.disks.as_ref().and_then(|disks| disks.mounted.get(&id.replica.0));
        let is_intact = volume.is_some_and(|volume| {
            !volume.is_corrupt && !volume.is_foreign && volume.directory_id == Some(id.directory_id)
        });
        is_intact && !self.has_diverged(id.replica.0) && !self.is_paused(id.replica.0)
    }

    pub(crate) fn is_paused(&self, id: u64) -> bool {
        is_paused(&self.hosts[&id].disk)
    }

    pub(crate) fn has_diverged(&self, id: u64) -> bool {
        self.hosts[&id].disk.open(&divergence_marker()).is_ok()
    }

    /// Returns whether an error about corruption is justified on this host.
    pub(super) fn has_bad_volume(&self, id: u64) -> bool {
        let volume = self.disks.as_ref().and_then(|disks| disks.mounted.get(&id));
        volume.is_some_and(|volume| volume.is_corrupt || volume.is_foreign)
    }

    fn has_files(&self, id: u64, dir: &str) -> bool {
        let paths = self.hosts[&id].disk.paths();
        let is_final =
            |path: &&PathBuf| path.extension().is_none_or(|extension| extension != "tmp");
        paths.iter().filter(is_final).any(|path| path.starts_with(dir))
    }

    /// Records a fault, after which the cluster may stop committing.
    pub(crate) fn record_fault(&mut self) {
        if let Some(disks) = &mut self.disks {
            disks.watch = CommitWatch {
                appended: self.checks.longest_log().max(self.checks.committed()),
                fault_at: self.now,
                latest: None,
            };
        }
    }

    /// Records what a replica has stored. Called after each step of its core.
    pub(super) fn observe_volume(&mut self, id: u64) {
        let (Some(_), Some(running)) = (&self.disks, &self.hosts[&id].running) else {
            return;
        };
        let raft = running.raft();
        if raft.config().cluster == self.cluster {
            let stored = raft.commit_index().min(raft.durable_index());
            let volume = self.volume(id);
            volume.stored = volume.stored.max(stored);
        }
    }

    /// Records that a replica has stopped because of its digest. Without a majority, that can also
    /// happen to an intact one. If no state has diverged, the stop is reported as unexpected.
    pub(super) fn record_divergence(&mut self, id: u64) {
        if self.ledger.lock().has_divergence {
            self.reach("divergence detected");
            let volume = self.volume(id);
            volume.is_corrupt = true;
            volume.has_intact_state = false;
            volume.is_known_diverged = true;
        }
    }

    /// Checks that a replica has not started on a state that is known to have diverged.
    fn check_not_diverged(&mut self, id: u64) {
        let was_known = std::mem::take(&mut self.volume(id).is_known_diverged);
        if was_known && self.has_diverged(id) {
            let text = format!("{id} runs on a state that is known to have diverged");
            self.violate("diverged state does not spread", text);
        }
    }

    /// Checks that a replica has started with all the data that no fault has touched.
    pub(super) fn check_started(&mut self, id: u64) {
        let (Some(_), Some(running)) = (&self.disks, &self.hosts[&id].running) else {
            return;
        };
        let config = running.raft().config();
        let last = running.raft().last().index;
        let directory_id = config.id.directory_id;
        let cluster = config.cluster;
        let is_foreign = ![0, cluster].contains(&self.cluster);
        let is_successor = self.checks.members().member(config.id.replica).is_some_and(|member| {
            member.replacement.is_some_and(|new| new.directory_id == directory_id)
        });
        if is_foreign && self.volume(id).is_foreign {
            self.reach("member left over from before a recovery ignored");
        } else if is_successor && last == 0 {
            self.reach("empty directory admitted");
        }
        self.disks().last_clusters.insert(id, cluster);
        self.check_volume(id, Some(directory_id), last);
        self.check_not_diverged(id);
        let has_state = self.has_files(id, STATE_DIR);
        let volume = self.volume(id);
        if volume.directory_id != Some(directory_id) {
            volume.directory_id = Some(directory_id);
            volume.stored = 0;
            // A repair has replaced any foreign state.
            volume.is_foreign = false;
        }
        volume.is_foreign |= is_foreign;
        volume.cluster = Some(cluster);
        volume.owner = Some(id);
        volume.is_corrupt = false;
        volume.has_intact_state = has_state && !volume.is_foreign;
    }

    /// Checks that an intact log still has its committed entries, and that an intact state exists.
    pub(crate) fn check_volume(&mut self, id: u64, directory_id: Option<u64>, last: u64) {
        let has_state = self.has_files(id, STATE_DIR);
        let volume = self.volume(id).clone();
        let is_same = volume.directory_id == directory_id;
        let stored = volume.stored;
        let has_log = stored == 0 || (is_same && last >= stored);
        if !has_log && !volume.is_corrupt && !volume.is_foreign {
            let text =
                format!("the intact volume of {id} had {stored} entries, but now has {last}");
            self.violate("intact copies are kept", text);
        }
        if volume.has_intact_state && !has_state {
            let text = format!("the intact state of {id} was deleted");
            self.violate("intact copies are kept", text);
        }
    }

    /// Records that a repair is moving data aside, and returns whether the data belongs to the
    /// cluster under test. That cluster must not replace the intact state of another one.
    pub(super) fn record_move(&mut self, id: u64, is_admitted: bool) -> bool {
        let has_cluster = self.cluster != 0;
        let volume = self.volume(id);
        let has_no_log = volume.directory_id.is_none();
        let is_foreign = volume.is_foreign;
        let had_state = std::mem::take(&mut volume.has_intact_state);
        let was_corrupt = std::mem::replace(&mut volume.is_corrupt, true);
        if !is_foreign {
            volume.stored_aside = volume.stored_aside.max(Some(volume.stored));
        }
        if has_no_log && had_state {
            self.reach("state without a log replaced");
        } else if has_no_log && is_foreign && is_admitted && !was_corrupt {
            let text = format!("{id} moved the state of another cluster aside to join this one");
            self.violate("intact copies are kept", text);
        }
        has_cluster && !is_foreign
    }

    /// Checks that the data that a repair has moved aside is deleted only if it has been replaced.
    pub(super) fn check_old_data(&mut self, id: u64) {
        let Some(disks) = &self.disks else {
            return;
        };
        let Some(aside) = disks.mounted.get(&id).and_then(|volume| volume.stored_aside) else {
            return;
        };
        let is_former = |path: &Path| {
            let name = path.strip_prefix(LOG_DIR);
            name.is_ok_and(|name| name.to_string_lossy().starts_with("former-"))
        };
        if self.has_files(id, OLD_DATA_DIR) {
            return;
        }
        let is_retained = self.hosts[&id].disk.paths().iter().any(|path| is_former(path));
        let unmounted = disks.unmounted.iter().map(|(volume, _)| volume);
        let mut volumes = disks.mounted.values().chain(unmounted);
        let has_copy =
            aside == 0 || volumes.any(|volume| !volume.is_foreign && volume.stored >= aside);
        if !is_retained && !has_copy {
            let text = format!("{id} deleted the last copy of the entries up to {aside}");
            self.violate("intact copies are kept", text);
        }
        self.volume(id).stored_aside = None;
        self.reach("old data deleted after a repair");
    }

    /// Checks that a member refuses to start only if the state of its volume justifies the error.
    /// Returns whether it does.
    pub(super) fn check_start_error(&mut self, id: u64, error: &StartError) -> bool {
        let is_mounted = self.hosts[&id].disk.is_mounted();
        let is_alone = self.initial_members.len() == 1 && self.member_file(id).is_none();
        let stores_restores = self.hosts[&id].setup.stores_restores;
        let volume = self.volume(id);
        let point = match error.fatal_cause() {
            Some(FatalCause::NotMounted { .. }) if !is_mounted => "missing volume detected",
            _ if volume.owner.is_some_and(|owner| owner != id) => {
                "volume of another member rejected"
            }
            Some(FatalCause::ForeignState) if volume.is_foreign => {
                "foreign state rejected at startup"
            }
            // Without its snapshot, a restored state has no position, like the application's own
            // data.
            Some(FatalCause::ExistingState) if stores_restores && volume.is_corrupt => {
                volume.needs_operator = true;
                "uncommitted restore without its snapshot rejected"
            }
            _ if is_alone && matches!(error, StartError::StateWithoutLog) => {
                volume.needs_operator = true;
                "state without a log or peers rejected"
            }
            Some(FatalCause::Blocked { reason, .. })
                if matches!(**reason, FatalCause::Diverged { .. }) && volume.needs_operator =>
            {
                "diverged member refused to restart"
            }
            Some(FatalCause::Blocked { reason, .. })
                if matches!(**reason, FatalCause::ClusterConflict { .. })
                    && (volume.is_foreign || volume.needs_operator) =>
            {
                "duplicate cluster refused to restart"
            }
            Some(FatalCause::Blocked { reason, marker })
                if matches!(
                    **reason,
                    FatalCause::PredecessorRunning { .. } | FatalCause::ClusterConflict { .. }
                ) =>
            {
                self.log_event(format!("the operator unblocks {id}"));
                self.hosts[&id].disk.delete(marker);
                self.restart_later(id);
                return true;
            }
            _ => return false,
        };
        self.reach(point);
        self.log_event(format!("{id} refuses to start: {error}"));
        self.host(id).last_error = error.to_string();
        true
    }

    /// Checks a stop that a peer has caused. Only a replaced directory, or a replica of
    /// another cluster, may stop without corruption.
    pub(super) fn check_stop(&mut self, id: u64, reason: &StopReason) {
        let is_conflict = matches!(reason.fatal_cause(), Some(FatalCause::ClusterConflict { .. }));
        if *reason == FatalCause::Replaced.into() {
            self.reach("replaced directory stopped");
            self.request_wipe(id);
        } else if let Some(FatalCause::PredecessorRunning { peer }) = reason.fatal_cause()
            && self.volume(peer.0).is_foreign
        {
            self.request_wipe(peer.0);
            self.restart_later(id);
        } else if is_conflict && !self.volume(id).is_foreign && !self.has_quorum_of_disks(None) {
            // If the wiped majority has joined a duplicate cluster, the original one may stop.
            self.request_wipe(id);
        } else if is_conflict && !self.volume(id).is_foreign && self.bootstrap.wiped.contains(&id) {
            // Its volume has returned, and a member of its duplicate still has a leader.
            self.restart_later(id);
        } else if !self.volume(id).is_foreign {
            let text = format!("replica {id} of the original cluster stopped: {reason}");
            self.violate("no unexpected stops", text);
        } else if is_conflict {
            self.reach("duplicate cluster stopped");
        }
    }

    /// Checks that a repair gives up only on foreign data, or if no member file lists another
    /// member of this cluster.
    pub(super) fn check_abandoned(&mut self, id: u64, error: &StartError) {
        let has_no_peers = self.lacks_member_file(id);
        let volume = self.volume(id);
        let is_misplaced = volume.owner.is_some_and(|owner| owner != id);
        if has_no_peers && !is_misplaced {
            volume.needs_operator = true;
        } else if !volume.is_foreign && !is_misplaced {
            self.violate("repair", format!("replica {id} gave up: {error}"));
        }
    }
}
