//! Data loss on one replica, caused by a wiped disk or a corrupted file. The replica either repairs
//! itself (`healing.rs`) or is replaced by the operator, possibly under the same ID. Until the
//! repair or replacement is complete, no other replica loses data and no other member is removed.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::path::{Path, PathBuf};

use little_raft::cluster::{Membership, ReplicaId};
use little_raft::raw::RawStateMachine;
use little_raft_core::{Change, Member, Raft};

use super::corruption::Corruption;
use super::disk::SimDisk;
use super::fault::Fault;
use super::world::{SimEvent, World, address};
use crate::clock::{MILLI, SECOND};

/// The minimum number of voters that a cluster needs to tolerate the loss of one voter.
const VOTERS_MIN: usize = 3;
/// The directory of the log and the snapshots.
pub(super) const LOG_DIR: &str = "replica";
pub(super) const SNAPSHOTS_DIR: &str = "replica/snapshots";
/// The time after which no message related to a membership change can still be in flight.
const QUIET_NANOS: u64 = 2 * SECOND;

/// The state of the replica that has lost data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DataLoss {
    /// This file is corrupted. The replica may not have detected the corruption yet.
    Corrupted(u64, PathBuf),
    /// The replica has detected corruption and is requesting re-admission. The flag is true if its
    /// state machine's files are intact.
    Corrupt(u64, bool),
    /// Only the replica's state is corrupted, and the replica is fetching a snapshot. The flag is
    /// true if its state machine's files are intact.
    Stateless(u64, bool),
    /// The replica has restarted empty and has not been promoted to voter yet.
    Healing(u64),
    /// The replica is waiting to be removed.
    Lost(u64),
    /// This replica replaces the lost one.
    Replaced(u64),
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Returns whether a file of this replica is corrupted.
    pub(super) fn is_corrupted(&self, id: u64) -> bool {
        matches!(&self.data_loss, Some(DataLoss::Corrupted(rotten, _)) if *rotten == id)
    }

    /// Returns whether this replica may have lost entries. This happens if the only local copy of
    /// the entries is a received snapshot, and that snapshot has been corrupted.
    pub(super) fn may_forget(&self, id: u64) -> bool {
        let has_arrived = |path: &Path| {
            path.extension()
                .is_some_and(|extension| extension == "part")
        };
        matches!(&self.data_loss, Some(DataLoss::Corrupted(rotten, path)) if *rotten == id && has_arrived(path))
    }

    /// Returns whether the cluster can tolerate any failure of `id`.
    pub(super) fn can_be_spared(&self, id: u64) -> bool {
        let members = self.members();
        let is_settled = members.contains(&id) && self.is_unchanging();
        let newest = self.checks.members();
        let knows_members = |member: &u64| match self.hosts.get(member).map(|seat| &seat.running) {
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
        self.data_loss.is_none() && is_settled && all_agree
    }

    /// Returns whether no membership change is in progress, and no timed-out change can still take
    /// effect.
    pub(super) fn is_unchanging(&self) -> bool {
        self.changes.is_empty()
            && self.joins.is_empty()
            && self.last_change + QUIET_NANOS <= self.now
    }

    /// Replaces the disk with an empty one and restarts the replica.
    pub(super) fn wipe(&mut self, id: u64) {
        if self.wipe_before_repair() {
            return;
        }
        if self.may_lose_again(id) {
            self.reach("disk wiped during repair");
        } else if !self.can_be_spared(id) {
            return;
        }
        self.reach("disk wiped");
        self.end(id);
        if self.hosts[&id].setup.heals {
            return self.begin_healing(id, SimDisk::default());
        }
        self.give_new_directory(id, SimDisk::default());
        let seat = self.hosts.get_mut(&id).expect("replica should exist");
        if seat.setup.bootstrap.initial_members.len() == 1 {
            // If this replica is the only initial member, it would bootstrap the cluster again, so
            // start it as a new member instead.
            seat.setup.bootstrap.initial_members.clear();
        }
        self.data_loss = Some(DataLoss::Lost(id));
        self.down(id);
        self.at(SECOND, SimEvent::Operate);
    }

    /// Gives a stopped replica a new disk, on which the replica creates a new data directory at its
    /// next startup.
    pub(super) fn give_new_directory(&mut self, id: u64, disk: SimDisk) {
        let directory_id = self.random.next() | 1;
        self.replace_disk(id, disk);
        self.checks.lose(id);
        let seat = self.hosts.get_mut(&id).expect("replica should exist");
        seat.setup.bootstrap.directory_id = directory_id;
        seat.is_gone = false;
    }

    /// Corrupts a file immediately after a checkpoint. If more data were written between the
    /// checkpoint and the corruption, corruption of that data could be indistinguishable from a
    /// torn write.
    pub(super) fn rot(&mut self, id: u64) {
        if self.damage_during_repair(id) {
            return;
        }
        if self.random.chance(300) {
            return self.lose_state(id);
        }
        if !self.can_be_spared(id) {
            return;
        }
        let seat = self.hosts.get_mut(&id).expect("replica should exist");
        let running = seat.running.as_mut().expect("replica should be running");
        if running.rest().is_err() {
            return;
        }
        let path = self.random.pick(&seat.disk.paths());
        let damage = if path.starts_with(LOG_DIR) {
            self.random.pick(&Corruption::ALL)
        } else {
            Corruption::Bit
        };
        if let Some(at) = damage.inject(&seat.disk, &path, &mut self.random) {
            self.reach(damage.name());
            let file = path.display();
            self.log_event(format!("{damage:?} at byte {at} of {file} of {id}"));
            self.checks.lose(id);
            self.data_loss = Some(DataLoss::Corrupted(id, path));
            if self.random.chance(500) {
                self.restart_corrupted();
            }
        }
    }

    /// Restarts a replica that has a corrupted file. Either the replica must detect the corruption,
    /// or the corruption must not have affected any of its data.
    pub(super) fn restart_corrupted(&mut self) {
        if let Some(DataLoss::Corrupted(id, _)) = self.data_loss {
            self.hosts
                .get_mut(&id)
                .expect("replica should exist")
                .running = None;
            self.hosts[&id].disk.survive_kill();
            self.start(id);
        }
    }

    /// Handles a replica that cannot start because of corruption. The error must name the corrupted
    /// file.
    pub(super) fn give_up(&mut self, id: u64, error: &str) {
        let rotten = self.data_loss.take();
        self.data_loss = Some(DataLoss::Lost(id));
        let is_in =
            |dir| matches!(&rotten, Some(DataLoss::Corrupted(_, path)) if path.starts_with(dir));
        let has_state = is_in(LOG_DIR);
        let has_log = !has_state || is_in(SNAPSHOTS_DIR);
        if let Some(DataLoss::Corrupted(_, path)) = rotten
            && !error.contains(&*self.known_as(id, &path).to_string_lossy())
        {
            let text = format!(
                "the error of replica {id} does not name the corrupted file {}: {error}",
                path.display()
            );
            self.violate("corruption reporting", text);
        }
        self.reach("corruption detected");
        self.log_event(format!("{id} cannot start because of corruption: {error}"));
        let seat = self.hosts.get_mut(&id).expect("replica should exist");
        seat.running = None;
        seat.is_gone = true;
        if seat.setup.heals {
            self.found_damage(id, has_log, has_state)
        } else {
            self.at(MILLI, SimEvent::Operate)
        }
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
        let is_busy = !self.changes.is_empty() || members.is_empty();
        match self.data_loss {
            None | Some(DataLoss::Corrupted(..) | DataLoss::Healing(_)) => return,
            Some(DataLoss::Corrupt(id, _)) => self.ask_for_renewal(id),
            Some(DataLoss::Stateless(id, has_state)) => self.fetch_state(id, has_state),
            _ if is_busy => {}
            Some(DataLoss::Lost(id)) if members.contains(&id) => {
                self.change(id, vec![Change::Remove(ReplicaId(id))]);
            }
            Some(DataLoss::Lost(id)) => {
                let seat = self.hosts.get_mut(&id).expect("replica should exist");
                (seat.running, seat.is_gone) = (None, true);
                let is_witness = seat.setup.is_witness;
                // Do not reuse the ID if replicas can move. The new replica would be added at the
                // address that was originally assigned to this ID, and another replica may have
                // moved to that address in the meantime.
                let new = if self.random.chance(500) && !self.faults.allows(Fault::Move) {
                    self.return_under_old_id(id)
                } else {
                    self.newcomer(is_witness)
                };
                self.data_loss = Some(DataLoss::Replaced(new));
            }
            Some(DataLoss::Replaced(new)) if members.contains(&new) => self.poll_replacement(new),
            Some(DataLoss::Replaced(new)) => self.change(new, vec![self.joining(new)]),
        }
        let after = self.random.between(50 * MILLI, 300 * MILLI);
        self.at(after, SimEvent::Operate);
    }

    /// Checks whether the replacement is complete. A delayed message may have bound the member to
    /// its old data directory again. If self-healing is disabled, the replica is then replaced a
    /// second time.
    fn poll_replacement(&mut self, new: u64) {
        let member = self.checks.members().member(ReplicaId(new));
        match member.and_then(|member| member.directory_id) {
            Some(bound_to) if bound_to == self.hosts[&new].setup.bootstrap.directory_id => {
                self.reach("lost replica replaced");
                self.data_loss = None;
            }
            Some(_) => self.data_loss = Some(DataLoss::Lost(new)),
            None => {}
        }
    }

    /// Starts a new replica that reuses the ID of a removed replica, as a server that derives its
    /// ID from its address would.
    fn return_under_old_id(&mut self, id: u64) -> u64 {
        self.reach("replica ID reused");
        self.give_new_directory(id, SimDisk::default());
        let bootstrap = &mut self
            .hosts
            .get_mut(&id)
            .expect("replica should exist")
            .setup
            .bootstrap;
        bootstrap.initial_members.clear();
        self.checks.renewed(id, bootstrap.directory_id);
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

    /// Requests this change through any member except `about`.
    fn change(&mut self, about: u64, changes: Vec<Change>) {
        if let Some(by) = self.other_member(about) {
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

/// Returns whether the cluster can tolerate the loss of `id`. All members must be bound to a data
/// directory, and enough other voters must remain, at least one of which is eligible to become the
/// leader.
pub(super) fn survives(settled: &Membership, id: u64, members: &[u64]) -> bool {
    let member = |id: &u64| settled.member(ReplicaId(*id));
    let is_bound = |id: &u64| member(id).is_some_and(|member| member.directory_id.is_some());
    let mut others = settled.voters().filter(|other| other.0 != id);
    settled.voters().count() >= VOTERS_MIN
        && others.any(|other| settled.may_lead(other))
        && members.iter().all(is_bound)
}
