//! Simulated self-healing. A replica with corrupt data requests re-admission through any member,
//! discards its log once the re-admission is committed, and restarts with an empty data directory.
//! The library's `heal` module does the same with real files and connections.

use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

use little_raft::Pending;
use little_raft::cluster::{Membership, ReplicaId};
use little_raft::error::MembersError;
use little_raft::raw::RawStateMachine;
use little_raft_core::Change;
use little_raft_engine::{Answer, ChangeRequest, EngineInput};
use little_raft_wal::CorruptDirectory;

use super::disk::{MACHINE_DIR, SimDisk};
use super::lost_data::{DataLoss, LOG_DIR};
use super::world::{SimEvent, World};
use crate::clock::MILLI;

/// A pending re-admission request.
pub(super) type Renewal = Pending<Membership, MembersError>;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Asks another member to demote this member to learner, because its data is corrupt.
    pub(super) fn ask_for_renewal(&mut self, id: u64) {
        let Some(by) = self.other_member(id).filter(|_| self.renewal.is_none()) else {
            return;
        };
        let (answer, pending) = Answer::new();
        let request = ChangeRequest {
            changes: vec![self.renewal_of(id)],
            expecting: None,
            within: Duration::from_secs(2),
            awaits_voters: false,
            answer,
        };
        self.renewal = Some(pending);
        self.give(by, EngineInput::ChangeMembers(Box::new(request)));
    }

    /// Returns the re-admission request for this replica's data directory, or for a clone of that
    /// directory.
    pub(super) fn renewal_of(&self, id: u64) -> Change {
        let old = CorruptDirectory::read(&self.hosts[&id].disk.copy(), LOG_DIR.as_ref());
        Change::Renew(
            ReplicaId(id),
            old.expect("copied disk should be readable").last,
        )
    }

    /// Advances the current repair. Called after each step.
    pub(super) fn poll_readmission(&mut self) {
        let answer = self.renewal.take_if(|pending| pending.is_ready());
        let is_member = |id| self.checks.members().member(ReplicaId(id)).is_some();
        match (self.data_loss.clone(), answer.map(Pending::wait)) {
            // The member has been replaced in the meantime.
            (
                Some(DataLoss::Corrupt(id, _) | DataLoss::Stateless(id, _) | DataLoss::Healing(id)),
                _,
            ) if !is_member(id) => {
                self.data_loss = None;
            }
            (Some(DataLoss::Corrupt(id, has_state)), Some(Ok(_))) => self.move_aside(id, has_state),
            (Some(DataLoss::Healing(id)), _) => self.poll_repair(id),
            _ => {}
        }
    }

    /// Discards the corrupt data. The files of a durable state machine are kept if they are intact.
    fn move_aside(&mut self, id: u64, has_state: bool) {
        if self.checks.members().is_voter(ReplicaId(id)) {
            let text = format!(
                "replica {id} discarded its data while it was a voter in the committed membership"
            );
            return self.violate("demote before discarding", text);
        }
        self.reach("corrupted data moved aside");
        self.log_event(format!("{id} moves its corrupted data aside"));
        let disk = self.hosts[&id].disk.copy();
        let paths = disk.paths().into_iter();
        let gone = paths.filter(|path| !has_state || !path.starts_with(MACHINE_DIR));
        gone.for_each(|path| disk.lose(&path));
        self.begin_healing(id, disk);
    }

    /// Restarts a member on a disk that has no log. The member bootstraps a cluster only if all the
    /// members that are listed in its member file take part in the bootstrap.
    pub(super) fn begin_healing(&mut self, id: u64, disk: SimDisk) {
        let members = self.checks.members().clone();
        self.give_new_directory(id, disk);
        let setup = &mut self.hosts.get_mut(&id).expect("replica should exist").setup;
        let initial_members = &mut setup.bootstrap.initial_members;
        let is_initial = |id| initial_members.iter().any(|member| member.id == id);
        if !members.members.iter().all(|member| is_initial(member.id)) {
            initial_members.clear();
        }
        setup.is_marked = true;
        self.data_loss = Some(DataLoss::Healing(id));
        self.down(id);
    }

    fn poll_repair(&mut self, id: u64) {
        let directory_id = self.hosts[&id].setup.bootstrap.directory_id;
        let members = self.checks.members();
        let own = members.member(ReplicaId(id));
        let Some(own) = own.filter(|member| member.directory_id == Some(directory_id)) else {
            return;
        };
        let is_whole = !own.promote_when_caught_up && !members.is_joint();
        // From now on, the cluster depends only on the replica's new disk.
        self.checks.renewed(id, directory_id);
        if is_whole {
            self.reach("member repaired");
            self.log_event(format!("{id} has been repaired"));
            self.data_loss = None;
            self.last_change = self.now;
        }
    }

    /// Returns whether this member can safely lose its disk a second time. That is the case while
    /// the member is being repaired and the cluster does not yet depend on its new disk.
    pub(super) fn may_lose_again(&self, id: u64) -> bool {
        let votes = |membership: &Membership| membership.is_voter(ReplicaId(id));
        let is_unbound = self.checks.is_lost(id) || !self.checks.memberships().iter().any(votes);
        self.data_loss == Some(DataLoss::Healing(id)) && is_unbound
    }

    /// Wipes the disk of a member that has detected corruption but not yet discarded its data.
    /// Returns whether there was such a member.
    pub(super) fn wipe_before_repair(&mut self) -> bool {
        let Some(DataLoss::Corrupt(id, _) | DataLoss::Stateless(id, _)) = self.data_loss else {
            return false;
        };
        self.reach("corrupted disk wiped before repair");
        self.renewal = None;
        self.begin_healing(id, SimDisk::default());
        true
    }

    /// Corrupts the new data directory if this member is being repaired. Returns `true` if the
    /// directory was corrupted.
    pub(super) fn damage_during_repair(&mut self, id: u64) -> bool {
        if !self.may_lose_again(id) {
            return false;
        }
        self.reach("disk corrupted during repair");
        self.kill(id);
        let manifest = Path::new(LOG_DIR).join("manifest");
        self.hosts[&id].disk.lose(&manifest);
        self.checks.lose(id);
        self.data_loss = Some(DataLoss::Corrupted(id, manifest));
        true
    }

    /// Starts the repair of a replica that has detected corruption. A replica with an intact log
    /// normally just fetches a snapshot. Occasionally it requests re-admission instead, as it would
    /// if its state had diverged.
    pub(super) fn found_damage(&mut self, id: u64, has_log: bool, has_state: bool) {
        let fetches = has_log && !self.hosts[&id].setup.is_witness && self.random.chance(800);
        self.data_loss = Some(if fetches {
            DataLoss::Stateless(id, has_state)
        } else {
            DataLoss::Corrupt(id, has_state)
        });
        self.at(MILLI, SimEvent::Operate);
    }
}
