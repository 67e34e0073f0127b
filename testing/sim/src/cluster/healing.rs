//! A member that heals by itself (rule 13). The library does the same with real files and connections, in its module `heal`: a damaged
//! replica asks any member to renew it, gives up its log after the commit, and starts empty.

use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

use little_raft::Pending;
use little_raft::cluster::{Membership, ReplicaId};
use little_raft::error::MembersError;
use little_raft::raw::RawStateMachine;
use little_raft_core::Change;
use little_raft_engine::{Answer, ChangeRequest, EngineInput};
use little_raft_wal::DamagedDirectory;

use super::disk::{MACHINE_DIR, SimDisk};
use super::lost_data::{DataLoss, LOG_DIR};
use super::world::{Due, World};
use crate::clock::MILLI;

/// A request that is not answered yet.
pub(super) type Renewal = Pending<Membership, MembersError>;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Asks any other member to let this damaged one only learn.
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

    /// Returns the change that this replica's directory, or a copy of it, asks for.
    pub(super) fn renewal_of(&self, id: u64) -> Change {
        let old = DamagedDirectory::read(&self.seats[&id].disk.copy(), LOG_DIR.as_ref());
        Change::Renew(ReplicaId(id), old.expect("a copy has no faults").last)
    }

    /// Goes on with a repair after each step.
    pub(super) fn look_at_renewal(&mut self) {
        let answer = self.renewal.take_if(|pending| pending.is_ready());
        let is_member = |id| self.checks.members().member(ReplicaId(id)).is_some();
        match (self.data_loss.clone(), answer.map(Pending::wait)) {
            // A new member has taken its place meanwhile.
            (
                Some(DataLoss::Damaged(id, _) | DataLoss::Stateless(id, _) | DataLoss::Healing(id)),
                _,
            ) if !is_member(id) => {
                self.data_loss = None;
            }
            (Some(DataLoss::Damaged(id, has_state)), Some(Ok(_))) => self.move_aside(id, has_state),
            (Some(DataLoss::Healing(id)), _) => self.look_at_healing(id),
            _ => {}
        }
    }

    /// Gives up the damaged data. A durable state machine keeps its state if that is whole.
    fn move_aside(&mut self, id: u64, has_state: bool) {
        if self.checks.members().is_voter(ReplicaId(id)) {
            let text =
                format!("replica {id} gives up its data, and is a voter by the committed members");
            return self.violate("ask first, move later", text);
        }
        self.reach("damaged data was moved aside");
        self.say(format!("{id} moves its damaged data aside"));
        let disk = self.seats[&id].disk.copy();
        let paths = disk.paths().into_iter();
        let gone = paths.filter(|path| !has_state || !path.starts_with(MACHINE_DIR));
        gone.for_each(|path| disk.lose(&path));
        self.begin_healing(id, disk);
    }

    /// Starts a member again on a disk without a log. It begins no group without all members that its mark names.
    pub(super) fn begin_healing(&mut self, id: u64, disk: SimDisk) {
        let members = self.checks.members().clone();
        self.give_new_directory(id, disk);
        let setup = &mut self.seats.get_mut(&id).expect("it is seated").setup;
        let initial_members = &mut setup.bootstrap.initial_members;
        let is_initial = |id| initial_members.iter().any(|member| member.id == id);
        if !members.members.iter().all(|member| is_initial(member.id)) {
            initial_members.clear();
        }
        setup.is_marked = true;
        self.data_loss = Some(DataLoss::Healing(id));
        self.down(id);
    }

    fn look_at_healing(&mut self, id: u64) {
        let directory_id = self.seats[&id].setup.bootstrap.directory_id;
        let members = self.checks.members();
        let own = members.member(ReplicaId(id));
        let Some(own) = own.filter(|member| member.directory_id == Some(directory_id)) else {
            return;
        };
        let is_whole = !own.promote_when_caught_up && !members.is_joint();
        // From now on it counts only for what its new disk holds.
        self.checks.renewed(id, directory_id);
        if is_whole {
            self.reach("a member has healed");
            self.say(format!("{id} has healed"));
            self.data_loss = None;
            self.last_change = self.now;
        }
    }

    /// Whether this member has lost its data, and the group does not count on its new disk yet. That disk may be lost, too.
    pub(super) fn may_lose_again(&self, id: u64) -> bool {
        let votes = |membership: &Membership| membership.is_voter(ReplicaId(id));
        let is_unbound = self.checks.is_lost(id) || !self.checks.memberships().iter().any(votes);
        self.data_loss == Some(DataLoss::Healing(id)) && is_unbound
    }

    /// Wipes the disk of a member that has found damage, and has not begun anew yet. Returns whether there is one.
    pub(super) fn wipe_before_repair(&mut self) -> bool {
        let Some(DataLoss::Damaged(id, _) | DataLoss::Stateless(id, _)) = self.data_loss else {
            return false;
        };
        self.reach("a disk was wiped before its damaged data was given up");
        self.renewal = None;
        self.begin_healing(id, SimDisk::default());
        true
    }

    /// Damages the new directory of a member that heals. Returns whether this member is one.
    pub(super) fn damage_during_repair(&mut self, id: u64) -> bool {
        if !self.may_lose_again(id) {
            return false;
        }
        self.reach("a disk was damaged during its repair");
        self.kill(id);
        let manifest = Path::new(LOG_DIR).join("manifest");
        self.seats[&id].disk.lose(&manifest);
        self.checks.lose(id);
        self.data_loss = Some(DataLoss::Rotten(id, manifest));
        true
    }

    /// Notes that a replica has found its damage, and heals. In some runs one with a whole log is renewed, as if its state
    /// differed.
    pub(super) fn found_damage(&mut self, id: u64, has_log: bool, has_state: bool) {
        let fetches = has_log && !self.seats[&id].setup.is_witness && self.random.chance(800);
        self.data_loss = Some(match fetches {
            true => DataLoss::Stateless(id, has_state),
            false => DataLoss::Damaged(id, has_state),
        });
        self.at(MILLI, Due::Operate);
    }
}
