//! The invariants of the disk-fault mode.
//!
//! Foreign state needs no check of its own, because the ledger compares the digest of each replica
//! of the original cluster before and after every command.

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use littleraft::error::{StartError, StopReason};
use littleraft::raw::RawStateMachine;
use littleraft_wal::{OfflineWal, Options};

use crate::cluster::disk::{LOG_DIR, MACHINE_DIR};
use crate::cluster::probe::{FOREIGN_TAG, tagged};
use crate::cluster::world::World;

/// The directory in which a repair keeps the old data.
const OLD_DATA_DIR: &str = "/replica/corrupt";
/// The maximum time without a commit while no fault occurs, in election timeouts.
const PAUSE_MAX: u64 = 10;

/// Tracks whether the cluster has kept committing since the latest fault.
#[derive(Debug, Default)]
pub(super) struct CommitWatch {
    /// The end of the longest log at the time of the latest fault.
    appended: u64,
    /// The time of the latest fault.
    fault_at: u64,
    /// The index and time of the latest commit, once a command after `appended` has been applied.
    latest: Option<(u64, u64)>,
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Records a fault, after which the cluster may stop committing.
    pub(in crate::cluster) fn note_fault(&mut self) {
        if let Some(disks) = &mut self.disks {
            disks.watch = CommitWatch {
                appended: self.checks.longest_log().max(self.checks.committed()),
                fault_at: self.now,
                latest: None,
            };
        }
    }

    /// Returns whether the next request must be a command, so that a light load cannot be mistaken
    /// for a pause.
    pub(in crate::cluster) fn is_commit_overdue(&self) -> bool {
        let latest = self.disks.as_ref().and_then(|disks| disks.watch.latest);
        latest.is_some_and(|(_, at)| self.now > at + 2 * self.election_nanos())
    }

    /// Checks that a cluster that has committed a command since the latest fault keeps committing,
    /// whichever repairs start or finish in the meantime.
    pub(in crate::cluster) fn check_commit_pause(&mut self) {
        let (now, limit) = (self.now, PAUSE_MAX * self.election_nanos());
        let detection = 2 * self.election_nanos();
        let Some(disks) = self.disks.as_mut().filter(|_| self.faults.are_active) else {
            return;
        };
        let (watch, committed) = (&mut disks.watch, self.checks.committed());
        match watch.latest {
            // Until the leader has detected a fault, it may still promote a failed learner.
            _ if now < watch.fault_at + detection => watch.appended = watch.appended.max(committed),
            Some((index, at)) if index == committed && now > at + limit => {
                let text = format!(
                    "nothing was committed after {index} for {PAUSE_MAX} election timeouts, \
                     although no fault occurred"
                );
                self.violate("commits during repairs", text);
            }
            Some((index, _)) if index == committed => {}
            _ if disks.is_built && self.ledger.open().last() > watch.appended => {
                watch.latest = Some((committed, now));
                if self.hosts.values().any(|host| host.repair.is_some()) {
                    self.reach("commits continued during a repair");
                }
            }
            _ => {}
        }
    }

    /// Records what a replica has stored. Called after each step of its core.
    pub(in crate::cluster) fn observe_volume(&mut self, id: u64) {
        let (Some(_), Some(running)) = (&self.disks, &self.hosts[&id].running) else {
            return;
        };
        let raft = running.raft();
        if raft.config().cluster == self.cluster {
            let held = raft.committed().min(raft.durable());
            let volume = self.volume(id);
            volume.held = volume.held.max(held);
        }
    }

    /// Proposes a command that the ledger does not record.
    pub(in crate::cluster) fn propose_foreign(&mut self, id: u64) {
        let command = tagged(FOREIGN_TAG, &(self.application.workload)(&mut self.random));
        self.with_replica(id, |_, replica| drop(replica.propose(command)));
    }

    /// Checks that a replica has started with all the data that no fault has touched.
    pub(in crate::cluster) fn check_started(&mut self, id: u64) {
        let (Some(_), Some(running)) = (&self.disks, &self.hosts[&id].running) else {
            return;
        };
        let (config, last) = (running.raft().config(), running.raft().last().index);
        let (directory_id, cluster) = (config.id.directory_id, config.cluster);
        let is_foreign = ![0, cluster].contains(&self.cluster);
        let is_successor = self
            .checks
            .members()
            .member(config.id.replica)
            .is_some_and(|member| {
                member
                    .replacement
                    .is_some_and(|new| new.directory_id == directory_id)
            });
        if is_foreign && self.volume(id).is_foreign {
            self.reach("member left over from before a recovery ignored");
        } else if is_successor && last == 0 {
            self.reach("empty directory admitted");
        }
        self.disks().last_clusters.insert(id, cluster);
        self.check_volume(id, Some(directory_id), last);
        self.check_not_diverged(id);
        let has_state = self.has_files(id, MACHINE_DIR);
        let volume = self.volume(id);
        if volume.directory_id != Some(directory_id) {
            (volume.directory_id, volume.held) = (Some(directory_id), 0);
            // A repair has replaced any foreign state.
            volume.is_foreign = false;
        }
        volume.is_foreign |= is_foreign;
        volume.cluster = Some(cluster);
        (volume.owner, volume.is_corrupt) = (Some(id), false);
        volume.has_intact_state = has_state && !volume.is_foreign;
    }

    /// Checks the files on a host's volume, whether or not its replica is running.
    pub(super) fn check_stored_copy(&mut self, id: u64) {
        let disk = Arc::new(self.hosts[&id].disk.copy());
        let stored = OfflineWal::read(disk, LOG_DIR.as_ref(), Options::default());
        let stored = stored.ok().flatten();
        let directory_id = stored.as_ref().map(|log| log.identity().directory_id);
        self.check_volume(
            id,
            directory_id,
            stored.map_or(0, |log| log.restored().last),
        );
        if self.hosts[&id]
            .last_error
            .contains("this host was a member")
        {
            self.reach("bootstrap blocked by a member file");
        }
    }

    /// Checks that an intact log still has its committed entries, and that an intact state exists.
    fn check_volume(&mut self, id: u64, directory_id: Option<u64>, last: u64) {
        let has_state = self.has_files(id, MACHINE_DIR);
        let volume = self.volume(id).clone();
        let is_same = volume.directory_id == directory_id;
        let held = volume.held;
        let has_log = held == 0 || is_same && last >= held;
        if !has_log && !volume.is_corrupt && !volume.is_foreign {
            let text = format!("the intact volume of {id} had {held} entries, but now has {last}");
            self.violate("intact copies are kept", text);
        }
        if volume.has_intact_state && !has_state {
            let text = format!("the intact state of {id} was deleted");
            self.violate("intact copies are kept", text);
        }
    }

    /// Records that a repair is moving data aside, and returns whether the data belongs to the
    /// cluster under test. That cluster must not replace the intact state of another one.
    pub(in crate::cluster) fn note_move(&mut self, id: u64, is_admitted: bool) -> bool {
        let has_cluster = self.cluster != 0;
        let volume = self.volume(id);
        let (has_no_log, is_foreign) = (volume.directory_id.is_none(), volume.is_foreign);
        let had_state = std::mem::take(&mut volume.has_intact_state);
        let was_corrupt = std::mem::replace(&mut volume.is_corrupt, true);
        if !is_foreign {
            volume.held_aside = volume.held_aside.max(Some(volume.held));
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
    pub(in crate::cluster) fn check_old_data(&mut self, id: u64) {
        let Some(disks) = &self.disks else {
            return;
        };
        let Some(aside) = disks.mounted.get(&id).and_then(|volume| volume.held_aside) else {
            return;
        };
        let is_kept = |path: &Path| {
            let name = path.strip_prefix(LOG_DIR);
            name.is_ok_and(|name| name.to_string_lossy().starts_with("former-"))
        };
        if self.has_files(id, OLD_DATA_DIR) {
            return;
        }
        let is_kept = self.hosts[&id].disk.paths().iter().any(|it| is_kept(it));
        let unmounted = disks.unmounted.iter().map(|(volume, _)| volume);
        let mut volumes = disks.mounted.values().chain(unmounted);
        let has_copy = aside == 0 || volumes.any(|it| !it.is_foreign && it.held >= aside);
        if !is_kept && !has_copy {
            let text = format!("{id} deleted the last copy of the entries up to {aside}");
            self.violate("intact copies are kept", text);
        }
        self.volume(id).held_aside = None;
        self.reach("old data deleted after a repair");
    }

    /// Checks that a member refuses to start only for a true reason. Returns `false` if the error
    /// is not a refusal.
    pub(in crate::cluster) fn check_refusal(&mut self, id: u64, error: &StartError) -> bool {
        let is_mounted = self.hosts[&id].disk.is_mounted();
        let is_alone = self.initial_members.len() == 1 && self.member_file(id).is_none();
        let volume = self.volume(id);
        let what = match error {
            StartError::NotMounted { .. } if !is_mounted => "missing volume detected",
            _ if volume.owner.is_some_and(|owner| owner != id) => {
                "volume of another member rejected"
            }
            StartError::ForeignState if volume.is_foreign => "foreign state rejected at startup",
            StartError::StateWithoutLog if is_alone => {
                volume.needs_operator = true;
                "state without a log or peers rejected"
            }
            StartError::Blocked {
                reason: StopReason::Diverged { .. },
                ..
            } if volume.needs_operator => "diverged member refused to restart",
            StartError::Blocked {
                reason: StopReason::ClusterConflict { .. },
                ..
            } if volume.is_foreign || volume.needs_operator => {
                "duplicate cluster refused to restart"
            }
            _ => return false,
        };
        self.reach(what);
        self.log_event(format!("{id} refuses to start: {error}"));
        self.host(id).last_error = error.to_string();
        true
    }

    /// Returns whether an error about corruption is justified on this host.
    pub(in crate::cluster) fn has_bad_volume(&self, id: u64) -> bool {
        let volume = self.disks.as_ref().and_then(|disks| disks.mounted.get(&id));
        volume.is_some_and(|volume| volume.is_corrupt || volume.is_foreign)
    }

    /// Checks a stop that a peer has caused. Only a replaced directory, or a replica of
    /// another cluster, may stop without corruption.
    pub(in crate::cluster) fn check_stop(&mut self, id: u64, reason: &StopReason) {
        let is_conflict = matches!(reason, StopReason::ClusterConflict { .. });
        if *reason == StopReason::Replaced {
            self.reach("replaced directory stopped");
            self.request_wipe(id);
        } else if is_conflict && !self.volume(id).is_foreign && !self.has_quorum_of_disks(None) {
            // Once the wiped majority has joined a duplicate, the original looks like one too.
            self.request_wipe(id);
        } else if !self.volume(id).is_foreign {
            let text = format!("replica {id} of the original cluster stopped: {reason}");
            self.violate("no unexpected stops", text);
        } else if is_conflict {
            self.reach("duplicate cluster stopped");
        }
    }

    /// Checks that a repair gives up only on foreign data, or if no member file lists another
    /// member of this cluster.
    pub(in crate::cluster) fn check_abandoned(&mut self, id: u64, error: &StartError) {
        let has_no_peers = self.lacks_member_file(id);
        let volume = self.volume(id);
        let is_misplaced = volume.owner.is_some_and(|owner| owner != id);
        if has_no_peers && !is_misplaced {
            volume.needs_operator = true;
        } else if !volume.is_foreign && !is_misplaced {
            self.violate("repair", format!("replica {id} gave up: {error}"));
        }
    }

    fn has_files(&self, id: u64, dir: &str) -> bool {
        let paths = self.hosts[&id].disk.paths();
        let is_final = |path: &&std::path::PathBuf| path.extension().is_none_or(|it| it != "tmp");
        paths.iter().filter(is_final).any(|it| it.starts_with(dir))
    }
}
