//! The loss of one replica's data: its disk is wiped (rule 13), or a file is damaged (rule 3). The replica heals (`healing.rs`),
//! or the operator replaces it by a new one, perhaps under the same id. Until then no other replica loses data, and no other member is removed.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::path::{Path, PathBuf};

use little_raft::cluster::{Membership, ReplicaId};
use little_raft::raw::RawStateMachine;
use little_raft_core::{Change, Member, Raft};

use super::damage::Damage;
use super::disk::SimDisk;
use super::fault::Fault;
use super::world::{Due, World, address};
use crate::clock::{MILLI, SECOND};

/// A group with fewer voters can't lose one.
const VOTERS_MIN: usize = 3;
/// The directory of the log and the snapshots.
pub(super) const LOG_DIR: &str = "replica";
pub(super) const SNAPSHOTS_DIR: &str = "replica/snapshots";
/// A membership change that ended longer ago than this can't have messages on their way.
const QUIET_NANOS: u64 = 2 * SECOND;

/// The state of the replica that has lost data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DataLoss {
    /// This file of this replica is damaged. The replica may not have noticed.
    Rotten(u64, PathBuf),
    /// This replica has found its damage, and asks to give up its data. The flag says whether its state machine's files are whole.
    Damaged(u64, bool),
    /// This replica has found damage to its state only, and fetches a snapshot. The flag is the same.
    Stateless(u64, bool),
    /// This replica has begun anew, and is no voter again yet.
    Healing(u64),
    /// This replica is to be removed.
    Lost(u64),
    /// This replica replaces the lost one.
    Replaced(u64),
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Whether a file of this replica is damaged.
    pub(super) fn is_rotten(&self, id: u64) -> bool {
        matches!(&self.data_loss, Some(DataLoss::Rotten(rotten, _)) if *rotten == id)
    }

    /// Whether this replica may know less than before. If the only copy of an entry here was a received snapshot,
    /// damage to that snapshot loses it.
    pub(super) fn may_forget(&self, id: u64) -> bool {
        let has_arrived = |path: &Path| path.extension().is_some_and(|extension| extension == "part");
        matches!(&self.data_loss, Some(DataLoss::Rotten(rotten, path)) if *rotten == id && has_arrived(path))
    }

    /// Whether the group can go on without `id`, whatever happens to it.
    pub(super) fn can_be_spared(&self, id: u64) -> bool {
        let members = self.members();
        let is_settled = members.contains(&id) && self.is_unchanging();
        let newest = self.checks.members();
        let knows_members = |member: &u64| match self.seats.get(member).map(|seat| &seat.running) {
            Some(Some(running)) => {
                // A replica forgets a membership that is not durable when it crashes.
                let raft = Some(running.raft()).filter(|raft| raft.durable() >= raft.committed());
                raft.and_then(Raft::settled_membership) == Some(newest)
            }
            Some(None) => *member != id && self.seats[member].durable.look().membership() == newest,
            None => false,
        };
        let all_agree = members.iter().all(knows_members) && survives(newest, id, &members);
        self.data_loss.is_none() && is_settled && all_agree
    }

    /// Whether no membership change is under way, and none that timed out can still be made.
    pub(super) fn is_unchanging(&self) -> bool {
        self.changes.is_empty()
            && self.joins.is_empty()
            && self.last_change + QUIET_NANOS <= self.now
    }

    /// Replaces the disk by an empty one, and starts the replica again.
    pub(super) fn wipe(&mut self, id: u64) {
        if self.wipe_before_repair() {
            return;
        }
        if self.may_lose_again(id) {
            self.reach("a disk was wiped during its repair");
        } else if !self.can_be_spared(id) {
            return;
        }
        self.reach("a disk was wiped");
        self.end(id);
        if self.seats[&id].setup.heals {
            return self.begin_healing(id, SimDisk::default());
        }
        self.give_new_directory(id, SimDisk::default());
        let seat = self.seats.get_mut(&id).expect("it is seated");
        if seat.setup.bootstrap.initial_members.len() == 1 {
            // The only initial member of a group would bootstrap it again. So it is started as a new member.
            seat.setup.bootstrap.initial_members.clear();
        }
        self.data_loss = Some(DataLoss::Lost(id));
        self.down(id);
        self.at(SECOND, Due::Operate);
    }

    /// Gives a replica that doesn't run a disk on which its next start makes a new data directory.
    pub(super) fn give_new_directory(&mut self, id: u64, disk: SimDisk) {
        let directory_id = self.random.next() | 1;
        self.replace_disk(id, disk);
        self.checks.lose(id);
        let seat = self.seats.get_mut(&id).expect("it is seated");
        seat.setup.bootstrap.directory_id = directory_id;
        seat.is_gone = false;
    }

    /// Corrupts a file right after a checkpoint, because the loss of later writes can be
    /// indistinguishable from a torn write.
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
        let seat = self.seats.get_mut(&id).expect("it is seated");
        let running = seat.running.as_mut().expect("it can be spared");
        if running.rest().is_err() {
            return;
        }
        let path = self.random.pick(&seat.disk.paths());
        let damage = match path.starts_with(LOG_DIR) {
            true => self.random.pick(&Damage::ALL),
            false => Damage::Bit,
        };
        if let Some(at) = damage.befall(&seat.disk, &path, &mut self.random) {
            self.reach(damage.name());
            let file = path.display();
            self.say(format!("{damage:?} at byte {at} of {file} of {id}"));
            self.checks.lose(id);
            self.data_loss = Some(DataLoss::Rotten(id, path));
            if self.random.chance(500) {
                self.start_rotten_again();
            }
        }
    }

    /// Starts a damaged replica again. It must find the damage, or have lost nothing.
    pub(super) fn start_rotten_again(&mut self) {
        if let Some(DataLoss::Rotten(id, _)) = self.data_loss {
            self.seats.get_mut(&id).expect("it is seated").running = None;
            self.seats[&id].disk.survive_kill();
            self.start(id);
        }
    }

    /// Gives up a replica that does not start because of its damage. The error must name the file.
    pub(super) fn give_up(&mut self, id: u64, error: &str) {
        let rotten = self.data_loss.take();
        self.data_loss = Some(DataLoss::Lost(id));
        let is_in =
            |dir| matches!(&rotten, Some(DataLoss::Rotten(_, path)) if path.starts_with(dir));
        let has_state = is_in(LOG_DIR);
        let has_log = !has_state || is_in(SNAPSHOTS_DIR);
        if let Some(DataLoss::Rotten(_, path)) = rotten
            && !error.contains(&*self.known_as(id, &path).to_string_lossy())
        {
            let text = format!("replica {id}, whose {} rotted: {error}", path.display());
            self.violate("damage is named", text);
        }
        self.reach("damage was found");
        self.say(format!("{id} is given up: {error}"));
        let seat = self.seats.get_mut(&id).expect("it is seated");
        seat.running = None;
        seat.is_gone = true;
        match seat.setup.heals {
            true => self.found_damage(id, has_log, has_state),
            false => self.at(MILLI, Due::Operate),
        }
    }

    /// Returns the path that the error must contain. A lost snapshot is only missed in its directory. A received
    /// snapshot is installed at once, and has its name only then.
    fn known_as<'p>(&self, id: u64, path: &'p Path) -> &'p Path {
        let is_gone = !self.seats[&id].disk.paths().iter().any(|existing| existing == path);
        match path.extension().and_then(OsStr::to_str) {
            Some("snapshot") if is_gone => path.parent().unwrap_or(path),
            Some("part") => Path::new("snapshot"),
            _ => path,
        }
    }

    /// Does the operator's next step.
    pub(super) fn operate(&mut self) {
        let members = self.members();
        let is_busy = !self.changes.is_empty() || members.is_empty();
        match self.data_loss {
            None | Some(DataLoss::Rotten(..) | DataLoss::Healing(_)) => return,
            Some(DataLoss::Damaged(id, _)) => self.ask_for_renewal(id),
            Some(DataLoss::Stateless(id, has_state)) => self.fetch_state(id, has_state),
            _ if is_busy => {}
            Some(DataLoss::Lost(id)) if members.contains(&id) => {
                self.change(id, vec![Change::Remove(ReplicaId(id))]);
            }
            Some(DataLoss::Lost(id)) => {
                let seat = self.seats.get_mut(&id).expect("it is seated");
                (seat.running, seat.is_gone) = (None, true);
                let is_witness = seat.setup.is_witness;
                // The operator adds a replica at the first address of its id, and that may be another one's by now.
                let new = match self.random.chance(500) && !self.faults.allows(Fault::Move) {
                    true => self.return_under_old_id(id),
                    false => self.newcomer(is_witness),
                };
                self.data_loss = Some(DataLoss::Replaced(new));
            }
            Some(DataLoss::Replaced(new)) if members.contains(&new) => {
                self.look_at_replacement(new)
            }
            Some(DataLoss::Replaced(new)) => self.change(new, vec![self.joining(new)]),
        }
        let after = self.random.between(50 * MILLI, 300 * MILLI);
        self.at(after, Due::Operate);
    }

    /// A late message of the old directory may have bound that one again. A replica that doesn't heal is then replaced once more.
    fn look_at_replacement(&mut self, new: u64) {
        let member = self.checks.members().member(ReplicaId(new));
        match member.and_then(|member| member.directory_id) {
            Some(bound_to) if bound_to == self.seats[&new].setup.bootstrap.directory_id => {
                self.reach("a lost replica was replaced");
                self.data_loss = None;
            }
            Some(_) => self.data_loss = Some(DataLoss::Lost(new)),
            None => {}
        }
    }

    /// Starts a new replica under the id of one that was removed, as a server does whose id comes from its address.
    fn return_under_old_id(&mut self, id: u64) -> u64 {
        self.reach("a replica returned under its old id");
        self.give_new_directory(id, SimDisk::default());
        let bootstrap = &mut self
            .seats
            .get_mut(&id)
            .expect("it is seated")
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
            witness: self.seats[&id].setup.is_witness,
            ..Member::voter(id, address(id))
        })
    }

    /// Asks any member but `about` for this change.
    fn change(&mut self, about: u64, changes: Vec<Change>) {
        if let Some(by) = self.other_member(about) {
            self.propose_change(by, changes, None);
        }
    }

    /// Draws a running member other than this one. A replica that is no member knows no leader.
    pub(super) fn other_member(&mut self, id: u64) -> Option<u64> {
        let members = self.members();
        let others = self
            .running()
            .filter(|other| *other != id && members.contains(other));
        let others: Vec<u64> = others.collect();
        (!others.is_empty()).then(|| self.random.pick(&others))
    }
}

/// Whether all members know each other's data directories, and enough voters are left without `id`, one of which can
/// lead.
pub(super) fn survives(settled: &Membership, id: u64, members: &[u64]) -> bool {
    let member = |id: &u64| settled.member(ReplicaId(*id));
    let is_bound = |id: &u64| member(id).is_some_and(|member| member.directory_id.is_some());
    let mut others = settled.voters().filter(|other| other.0 != id);
    settled.voters().count() >= VOTERS_MIN
        && others.any(|other| settled.may_lead(other))
        && members.iter().all(is_bound)
}
