//! Data loss on one replica, caused by a wiped disk or a corrupted file. The replica either repairs
//! itself (`repair.rs`) or is replaced by the operator, possibly under the same ID. Until the
//! repair or replacement is complete, no other replica loses data and no other member is removed.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::path::{Path, PathBuf};

use littleraft::membership::{Membership, ReplicaId};
use littleraft::raw::RawStateMachine;
use littleraft_core::{Change, Member, Raft};

use super::corruption::Corruption;
use super::disk::{LOG_DIR, MACHINE_DIR, MANIFEST, SNAPSHOTS_DIR, SimDisk};
use super::fault::Fault;
use super::setup::Mode;
use super::world::{SimEvent, World, address};
use crate::clock::{MILLI, SECOND};

/// The minimum number of voters that a cluster needs to tolerate the loss of one voter.
const VOTERS_MIN: usize = 3;
/// The time after which no message related to a membership change can still be in flight.
pub(super) const QUIET_NANOS: u64 = 2 * SECOND;

/// The state of the replica that has lost data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DataLoss {
    /// This file is corrupted. The replica may not have detected the corruption yet.
    Corrupted(u64, PathBuf),
    /// The replica has detected corruption, and its repair is in progress.
    Corrupt(u64),
    /// The replica has restarted empty and has not been promoted to voter yet.
    Repairing(u64),
    /// The replica is waiting to be removed.
    Lost(u64),
    /// This replica replaces the lost one.
    Replaced(u64),
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Returns whether a file of this replica is corrupted.
    pub(super) fn is_corrupted(&self, id: u64) -> bool {
        match self.faults.data_loss {
            Some(DataLoss::Corrupted(rotten, _) | DataLoss::Corrupt(rotten)) => rotten == id,
            _ => self.has_bad_volume(id),
        }
    }

    /// Returns whether this replica may have lost entries. This happens if the only local copy of
    /// the entries is a received snapshot, and that snapshot has been corrupted.
    pub(super) fn may_forget(&self, id: u64) -> bool {
        let has_arrived = |path: &Path| {
            path.extension()
                .is_some_and(|extension| extension == "part")
        };
        matches!(&self.faults.data_loss, Some(DataLoss::Corrupted(rotten, path)) if *rotten == id && has_arrived(path))
    }

    /// Returns whether the cluster can tolerate any failure of `id`.
    pub(super) fn can_be_spared(&self, id: u64) -> bool {
        let members = self.members();
        let is_settled = members.contains(&id) && self.operator.is_quiet(self.now);
        let newest = self.checks.members();
        let knows_members = |member: &u64| match self.hosts.get(member).map(|host| &host.running) {
            Some(Some(running)) => {
                // Require the membership to be durable, because it could otherwise be lost in a
                // crash.
                let raft = Some(running.raft()).filter(|raft| raft.durable() >= raft.committed());
                raft.and_then(Raft::settled_membership) == Some(newest)
            }
            Some(None) => *member != id && self.hosts[member].durable.look().membership() == newest,
            None => false,
        };
        let all_agree = members.iter().all(knows_members) && survives(newest, id, &members);
        self.faults.data_loss.is_none() && is_settled && all_agree && self.has_other_state(id)
    }

    /// Returns whether another full replica has received the initial state, which a witness cannot
    /// supply.
    fn has_other_state(&self, id: u64) -> bool {
        let has_log = |other: u64| self.hosts[&other].durable.look().last().index > 0;
        let mut members = self.members().into_iter();
        members.any(|other| other != id && self.may_lead(other) && has_log(other))
    }

    /// Replaces the disk with an empty one and restarts the replica.
    pub(super) fn wipe(&mut self, id: u64) {
        if let Some(DataLoss::Corrupt(corrupt)) = self.faults.data_loss {
            self.reach("corrupted disk wiped before repair");
            return self.wipe_volume(corrupt);
        }
        if self.may_lose_again(id) {
            self.reach("disk wiped during repair");
        } else if !self.can_be_spared(id) {
            return;
        }
        self.reach("disk wiped");
        // A sole initial member would bootstrap again unless its member file lists the others.
        let keeps_file = self.has_current_member_file(id) && self.random.chance(600);
        self.wipe_volume(id);
        if keeps_file {
            return;
        }
        self.reach("disk wiped with the member file");
        self.replace_disk(id, SimDisk::default());
        let is_removed = self.random.chance(400);
        if is_removed || self.initial_members.len() == 1 {
            self.make_idle(id);
        }
        // The operator may remove the member while it is already rejoining.
        if is_removed {
            self.faults.data_loss = Some(DataLoss::Lost(id));
            self.at(SECOND, SimEvent::Operate);
        }
    }

    /// Deletes all files of a replica except the outer member file, and restarts it.
    pub(super) fn wipe_volume(&mut self, id: u64) {
        self.kill(id);
        self.hosts[&id].disk.detach(&[LOG_DIR, MACHINE_DIR]);
        self.lose_directory(id);
        if matches!(self.faults.data_loss, None | Some(DataLoss::Corrupt(_))) {
            self.faults.data_loss = Some(DataLoss::Repairing(id));
        }
    }

    /// Records that a stopped replica has no log, and creates a new data directory at its next
    /// startup.
    fn lose_directory(&mut self, id: u64) {
        self.checks.lose(id);
        let host = self.host(id);
        host.durable.forget();
        host.is_gone = false;
    }

    /// Configures a replica to wait until a cluster lists it.
    fn make_idle(&mut self, id: u64) {
        let setup = &mut self.host(id).setup;
        (setup.mode, setup.initializes) = (Mode::Idle, false);
    }

    /// Returns whether this member can safely lose its disk a second time. That is the case while
    /// the member is being repaired and the cluster does not yet depend on its new disk.
    fn may_lose_again(&self, id: u64) -> bool {
        let own = self.hosts[&id].member_id();
        let votes = |membership: &Membership| own.is_some_and(|own| membership.votes(own));
        self.faults.data_loss == Some(DataLoss::Repairing(id))
            && (self.checks.is_lost(id) || own.is_some())
            && !self.checks.memberships().iter().any(votes)
    }

    /// Corrupts the new data directory of a member that is being repaired.
    fn corrupt_again(&mut self, id: u64) {
        self.reach("disk corrupted during repair");
        self.kill(id);
        self.hosts[&id].disk.lose(MANIFEST.as_ref());
        self.checks.lose(id);
        self.faults.data_loss = Some(DataLoss::Corrupted(id, MANIFEST.into()));
    }

    /// Deletes the snapshots and the state machine's files.
    fn lose_state(&mut self, id: u64) {
        let setup = &self.hosts[&id].setup;
        let members = self.members();
        let is_full = members.contains(&id) && !setup.is_witness;
        let is_spared = is_full && survives(self.checks.members(), id, &members);
        let is_calm = self.faults.data_loss.is_none() && self.operator.is_quiet(self.now);
        // The member finds its peers through the member file, which must be up to date.
        let knows_peers = self.has_current_member_file(id);
        if !is_spared || !is_calm || !knows_peers || !self.has_other_state(id) {
            return;
        }
        self.log_event(format!("{id} loses its state"));
        self.kill(id);
        self.hosts[&id].disk.detach(&[SNAPSHOTS_DIR, MACHINE_DIR]);
        self.checks.lose(id);
        self.faults.data_loss = Some(DataLoss::Corrupted(id, SNAPSHOTS_DIR.into()));
    }

    /// Records that a replica has started. If it has kept its log despite the corruption, it must
    /// again have every entry that it acknowledged.
    pub(super) fn note_start(&mut self, id: u64) {
        let lost_state = DataLoss::Corrupted(id, SNAPSHOTS_DIR.into());
        if self.faults.data_loss != Some(lost_state)
            && self.faults.data_loss != Some(DataLoss::Corrupt(id))
        {
            return;
        }
        self.checks.regain(id);
        // Even on its old directory, it may not have its role.
        self.faults.data_loss = Some(DataLoss::Repairing(id));
    }

    /// Detects the end of a repair. Called after each step.
    pub(super) fn poll_repair(&mut self) {
        let Some(DataLoss::Corrupt(id) | DataLoss::Repairing(id)) = self.faults.data_loss else {
            return;
        };
        let members = self.checks.members();
        let Some(own) = members.member(ReplicaId(id)) else {
            // The member has been replaced in the meantime.
            self.faults.data_loss = None;
            self.end(id);
            self.host(id).is_gone = true;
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

    /// Corrupts a file immediately after a checkpoint. If more data were written between the
    /// checkpoint and the corruption, corruption of that data could be indistinguishable from a
    /// torn write.
    pub(super) fn rot(&mut self, id: u64) {
        let repairing = self.running().find(|id| self.may_lose_again(*id));
        if let Some(id) = repairing {
            return self.corrupt_again(id);
        }
        if self.random.chance(300) {
            return self.lose_state(id);
        }
        // A repair finds its peers through the member file, which a full disk may have delayed.
        let lacks_peers = self.hosts[&id].setup.heals && self.recorded_members(id).is_none();
        if !self.can_be_spared(id) || lacks_peers {
            return;
        }
        let host = self.hosts.get_mut(&id).expect("replica should exist");
        let running = host.running.as_mut().expect("replica should be running");
        if running.checkpoint().is_err() {
            return;
        }
        let path = self.random.pick(&host.disk.paths());
        let damage = if path.starts_with(LOG_DIR) {
            self.random.pick(&Corruption::ALL)
        } else {
            Corruption::Bit
        };
        if let Some(at) = damage.inject(&host.disk, &path, &mut self.random) {
            self.reach(damage.name());
            let file = path.display();
            self.log_event(format!("{damage:?} at byte {at} of {file} of {id}"));
            self.checks.lose(id);
            self.faults.data_loss = Some(DataLoss::Corrupted(id, path));
            if self.random.chance(500) {
                self.restart_corrupted();
            }
        }
    }

    /// Restarts a replica that has a corrupted file. Either the replica must detect the corruption,
    /// or the corruption must not have affected any of its data.
    pub(super) fn restart_corrupted(&mut self) {
        if let Some(DataLoss::Corrupted(id, _)) = self.faults.data_loss {
            self.host(id).halt();
            self.hosts[&id].disk.survive_kill();
            self.start(id);
        }
    }

    /// Handles a replica that has detected corruption. The error must name the corrupted file.
    pub(super) fn found_corruption(&mut self, id: u64, error: &str, is_repairable: bool) {
        let portable = |text: &str| text.replace('\\', "/");
        if let Some(DataLoss::Corrupted(_, path)) = self.faults.data_loss.clone()
            && !portable(error).contains(&portable(&self.known_as(id, &path).to_string_lossy()))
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
            self.note_fault();
        }
        if !is_repairable || !self.hosts[&id].setup.heals {
            self.leave_to_operator(id);
        } else if self.disks.is_none() {
            self.faults.data_loss = Some(DataLoss::Corrupt(id));
        }
    }

    /// Stops a member whose corruption cannot be repaired automatically.
    pub(super) fn leave_to_operator(&mut self, id: u64) {
        self.host(id).halt();
        if self.disks.is_some() {
            return self.request_wipe(id);
        }
        self.faults.data_loss = Some(DataLoss::Lost(id));
        self.host(id).is_gone = true;
        self.at(MILLI, SimEvent::Operate);
    }

    /// Returns the path that the error must contain. For a missing snapshot, the error can only
    /// name the snapshot directory. For a received snapshot, the error names the path that the file
    /// has after installation.
    fn known_as<'p>(&self, id: u64, path: &'p Path) -> &'p Path {
        let is_gone = !self.hosts[&id]
            .disk
            .paths()
            .iter()
            .any(|existing| existing == path);
        match path.extension().and_then(OsStr::to_str) {
            Some("snapshot") if is_gone => path.parent().unwrap_or(path),
            Some("part") => Path::new("snapshot"),
            _ => path,
        }
    }

    /// Performs the operator's next action.
    pub(super) fn operate(&mut self) {
        let members = self.members();
        let is_busy = !self.operator.changes.is_empty() || members.is_empty();
        match self.faults.data_loss {
            None
            | Some(DataLoss::Corrupted(..) | DataLoss::Corrupt(_) | DataLoss::Repairing(_)) => {
                return;
            }
            _ if is_busy => {}
            Some(DataLoss::Lost(id)) if members.contains(&id) => {
                self.change(id, vec![Change::Remove(ReplicaId(id))]);
            }
            Some(DataLoss::Lost(id)) => {
                let host = self.hosts.get_mut(&id).expect("replica should exist");
                host.halt();
                host.is_gone = true;
                let is_witness = host.setup.is_witness;
                // Do not reuse the ID if replicas can move. The new replica would be added at the
                // address that was originally assigned to this ID, and another replica may have
                // moved to that address in the meantime.
                let new = if self.random.chance(500) && !self.faults.allows(Fault::Move) {
                    self.return_under_old_id(id)
                } else {
                    self.new_replica(is_witness)
                };
                self.faults.data_loss = Some(DataLoss::Replaced(new));
            }
            Some(DataLoss::Replaced(new)) if members.contains(&new) => self.poll_replacement(new),
            Some(DataLoss::Replaced(new)) => self.change(new, vec![self.joining(new)]),
        }
        let after = self.random.between(50 * MILLI, 300 * MILLI);
        self.at(after, SimEvent::Operate);
    }

    fn poll_replacement(&mut self, new: u64) {
        let member = self.checks.members().member(ReplicaId(new));
        if member.is_some_and(|member| self.hosts[&new].member_id() == Some(member.member_id())) {
            self.reach("lost replica replaced");
            self.faults.data_loss = None;
        }
    }

    /// Starts a new replica that reuses the ID of a removed replica, as a server that derives its
    /// ID from its address would.
    fn return_under_old_id(&mut self, id: u64) -> u64 {
        self.reach("replica ID reused");
        self.replace_disk(id, SimDisk::default());
        self.lose_directory(id);
        self.make_idle(id);
        self.start(id);
        id
    }

    /// Returns the change that adds this replica as a voter.
    pub(super) fn joining(&self, id: u64) -> Change {
        Change::Add(Member {
            witness: self.hosts[&id].setup.is_witness,
            ..Member::voter(id, address(id))
        })
    }

    /// Requests this change through any member except `except`.
    fn change(&mut self, except: u64, changes: Vec<Change>) {
        if let Some(by) = self.other_member(except) {
            self.propose_change(by, changes, None);
        }
    }

    /// Picks a running member other than `id`. Non-members are excluded because they have no
    /// leader.
    pub(super) fn other_member(&mut self, id: u64) -> Option<u64> {
        let members = self.members();
        let others = self
            .running()
            .filter(|other| *other != id && members.contains(other));
        let others: Vec<u64> = others.collect();
        (!others.is_empty()).then(|| self.random.pick(&others))
    }
}

/// Returns whether the cluster can tolerate the loss of `id`. All members must have exactly one
/// data directory, and enough other voters must remain, at least one of which is eligible to become
/// the leader.
fn survives(settled: &Membership, id: u64, members: &[u64]) -> bool {
    let member = |id: &u64| settled.member(ReplicaId(*id));
    let has_joined = |id: &u64| member(id).is_some_and(|member| member.directories().count() == 1);
    let mut others = settled.voting_ids().filter(|other| other.replica.0 != id);
    settled.voters().count() >= VOTERS_MIN
        && others.any(|other| settled.may_lead(other))
        && members.iter().all(has_joined)
}
