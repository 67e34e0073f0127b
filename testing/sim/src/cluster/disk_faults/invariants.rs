//! The invariants of the disk-fault mode.
//!
//! Foreign state needs no check of its own, because the ledger compares the digest of each replica
//! of the original cluster before and after every command.

use std::fmt::Debug;
use std::path::Path;

use littleraft::cluster::ReplicaId;
use littleraft::error::{StartError, StopReason};
use littleraft::raw::RawStateMachine;
use littleraft::status::State;
use littleraft_engine::{EngineInput, Responder, Submission};
use littleraft_node::{Directory, MemberFile, RepairError};
use littleraft_wal::CorruptDirectory;

use super::is_foreign;
use crate::cluster::disk::MACHINE_DIR;
use crate::cluster::lost_data::LOG_DIR;
use crate::cluster::probe::{FOREIGN_TAG, tagged};
use crate::cluster::world::World;

/// The directory in which a repair keeps the old data.
const OLD_DATA_DIR: &str = "replica/corrupt";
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
        let Some(disks) = self.disks.as_mut().filter(|_| self.injects_faults) else {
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
            _ if disks.original.is_some() && self.ledger.open().last() > watch.appended => {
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
        let (Some(disks), Some(running)) = (&self.disks, &self.hosts[&id].running) else {
            return;
        };
        let raft = running.raft();
        if is_foreign(Some(disks), raft) {
            return self.observe_foreign(id);
        }
        let held = raft.committed().min(raft.durable());
        let own = self.checks.members().member(ReplicaId(id));
        let bound = own.and_then(|member| member.directory_id);
        let volume = self.volume(id);
        volume.held = volume.held.max(held);
        let is_bound = volume.directory_id == bound;
        match volume.on_readmission {
            Some(_) if !is_bound => volume.was_unbound = true,
            Some(what) if volume.was_unbound => {
                (volume.on_readmission, volume.was_unbound) = (None, false);
                self.reach(what);
            }
            _ => {}
        }
    }

    /// Marks the volume of a replica of another cluster. The leader of that cluster receives a
    /// command, so that its state differs from any state of the original cluster.
    fn observe_foreign(&mut self, id: u64) {
        let running = self.hosts[&id].running.as_ref();
        let leads = running.is_some_and(|replica| replica.raft().state() == State::Leader);
        // An empty replica corrects its cluster by itself.
        let has_data = running.is_some_and(|replica| replica.raft().last().index > 0);
        let was_foreign = self.volume(id).is_foreign;
        self.volume(id).is_foreign |= has_data;
        if leads && !was_foreign {
            self.reach("second cluster bootstrapped");
            self.log_event(format!("{id} bootstraps a second cluster"));
            self.propose_foreign(id);
        }
    }

    /// Proposes a command that the ledger does not record.
    pub(super) fn propose_foreign(&mut self, id: u64) {
        let command = tagged(FOREIGN_TAG, &(self.workload)(&mut self.random));
        let proposal = Submission::command(command, Responder::new().0);
        self.give(id, EngineInput::Propose(proposal));
    }

    /// Checks that a replica has started with all the data that no fault has touched.
    pub(in crate::cluster) fn check_started(&mut self, id: u64) {
        let (Some(disks), Some(running)) = (&self.disks, &self.hosts[&id].running) else {
            return;
        };
        let raft = running.raft();
        let (directory_id, last) = (raft.config().directory_id, raft.last().index);
        let is_other_cluster = raft.config().cluster != self.cluster;
        if is_foreign(Some(disks), raft) && disks.mounted.get(&id).is_some_and(|it| it.is_foreign) {
            self.reach(if is_other_cluster {
                "member left over from before a recovery ignored"
            } else {
                "foreign state ignored by the cluster"
            });
        }
        self.check_volume(id, Some(directory_id), last);
        self.check_not_diverged(id);
        let has_state = self.has_files(id, MACHINE_DIR);
        let volume = self.volume(id);
        if volume.directory_id != Some(directory_id) {
            (volume.directory_id, volume.held) = (Some(directory_id), 0);
            volume.on_readmission = Some(match last {
                0 => "empty directory re-admitted",
                _ => "member with only a state re-admitted",
            });
        }
        (volume.owner, volume.is_corrupt) = (Some(id), false);
        volume.has_intact_state = has_state && !volume.is_foreign;
    }

    /// Checks the files on a host's volume, whether or not its replica is running.
    pub(super) fn check_stored_copy(&mut self, id: u64) {
        let stored = CorruptDirectory::read(&self.hosts[&id].disk.copy(), LOG_DIR.as_ref());
        let stored = stored.expect("copied disk should be readable");
        let directory_id = stored.identity.map(|identity| identity.directory_id);
        self.check_volume(id, directory_id, stored.last.index);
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

    /// Records that a repair is moving data aside, and returns the id of that data directory.
    pub(in crate::cluster) fn note_move(&mut self, id: u64, has_moved_log: bool) -> Option<u64> {
        if has_moved_log {
            self.hosts[&id].durable.forget();
        }
        let volume = self.volume(id);
        volume.has_intact_state = false;
        if volume.is_foreign {
            return None;
        }
        volume.held_aside = volume.held_aside.max(Some(volume.held));
        volume.directory_id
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
        // Without a log, a member cannot determine which of two clusters is the original.
        let mut replicas = self.hosts.values().filter_map(|host| host.running.as_ref());
        let has_second_cluster = replicas.any(|it| is_foreign(self.disks.as_ref(), it.raft()));
        let has_lost_log = self.log_files(id).is_empty() || self.volume(id).is_corrupt;
        let is_unverifiable = self.has_only_former_state(id) || has_second_cluster && has_lost_log;
        let volume = self.volume(id);
        let what = match error {
            StartError::NotMounted { .. } if !is_mounted => "missing volume detected",
            _ if volume.owner.is_some_and(|owner| owner != id) => {
                "volume of another member rejected"
            }
            StartError::ForeignState if volume.is_foreign => "foreign state rejected at startup",
            StartError::ForeignState if is_unverifiable => {
                volume.needs_operator = true;
                "foreign state rejected at startup"
            }
            StartError::Diverged { .. } if volume.needs_operator => {
                "diverged member refused to restart"
            }
            StartError::ClusterConflict { .. } if volume.is_foreign => {
                "duplicate cluster refused to restart"
            }
            _ => return false,
        };
        self.reach(what);
        self.log_event(format!("{id} refuses to start: {error}"));
        self.host(id).last_error = error.to_string();
        true
    }

    /// Returns whether a member has lost its log before it first persisted its state after a
    /// restore or a recovery. Such a state does not have the cluster's instance id yet.
    fn has_only_former_state(&self, id: u64) -> bool {
        let machine = self.machine(id, &self.hosts[&id].disk.copy());
        let directory = machine.map(|machine| Directory::of(None, &machine));
        let original = self.disks.as_ref().and_then(|disks| disks.original);
        self.log_files(id).is_empty()
            && matches!(directory, Ok(Ok(Directory::StateOnly(own))) if own != original)
    }

    /// Returns whether an error about corruption is justified on this host.
    pub(in crate::cluster) fn has_bad_volume(&self, id: u64) -> bool {
        let volume = self.disks.as_ref().and_then(|disks| disks.mounted.get(&id));
        volume.is_some_and(|volume| volume.is_corrupt || volume.is_foreign)
    }

    /// Checks a stop that the engine has requested. Only a replica of another cluster may stop
    /// without corruption.
    pub(in crate::cluster) fn check_stop(&mut self, id: u64, reason: &StopReason) {
        if !self.volume(id).is_foreign {
            let text = format!("replica {id} of the original cluster stopped: {reason}");
            self.violate("no unexpected stops", text);
        } else if matches!(reason, StopReason::ClusterConflict { .. }) {
            self.reach("duplicate cluster stopped");
        }
    }

    /// Checks that a repair gives up only on foreign data, or if no member file lists another full
    /// replica of this cluster.
    pub(in crate::cluster) fn check_abandoned(&mut self, id: u64, error: &RepairError) {
        let mut others = self.hosts.iter().filter(|(other, _)| **other != id);
        let has_no_peers =
            self.lacks_member_file(id) || others.all(|(_, host)| host.setup.is_witness);
        let volume = self.volume(id);
        let is_misplaced = volume.owner.is_some_and(|owner| owner != id);
        if has_no_peers && !is_misplaced {
            volume.needs_operator = true;
        } else if !volume.is_foreign && !is_misplaced {
            self.violate("repair", format!("replica {id} gave up: {error}"));
        }
    }

    /// Returns whether the host has no member file for the cluster under test. After a swap of
    /// volumes, it may have the file of another member, which a repair must not use.
    pub(super) fn lacks_member_file(&self, id: u64) -> bool {
        let repairer = self.repairer(id).expect("self-healing should be enabled");
        let is_current = |file: MemberFile| {
            file.identity.cluster == self.cluster && file.identity.replica == ReplicaId(id)
        };
        repairer
            .member_file()
            .is_ok_and(|file| !file.is_some_and(is_current))
    }

    fn has_files(&self, id: u64, dir: &str) -> bool {
        let paths = self.hosts[&id].disk.paths();
        let is_final = |path: &&std::path::PathBuf| path.extension().is_none_or(|it| it != "tmp");
        paths.iter().filter(is_final).any(|it| it.starts_with(dir))
    }
}
