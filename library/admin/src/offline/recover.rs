//! Quorum-loss recovery, which creates a new cluster from one surviving replica after a majority of
//! the members is permanently lost.
//!
//! The lost majority may have committed entries that the survivor never received, so recovery is
//! outside Raft's guarantees and requires an operator's decision. The recovered cluster gets a new
//! id. If a member of the old cluster restarts, the core rejects its messages, so it cannot
//! participate in the new cluster.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use littleraft::internal::{
    Host, Markers, RealHost, check_stored_release, newest_membership, to_cluster_time,
};
use littleraft::raw::DurableStateMachine;
use littleraft_core::{
    Codec, Entry, EntryKind, HardState, Identity, LogId, Member, Membership, ReplicaId, Restored,
    Role, SnapshotMeta, Write,
};
use littleraft_wal::{Disk, RealDisk, SnapshotStore};

use super::error::{Cause, Error};
use super::fencing::{check_clock, first_term};
use super::log::read_log;

/// The options for [`recover_cluster`], which also confirm that the operator accepts data loss.
#[derive(Clone, Debug)]
#[must_use = "this does nothing unless it is passed to `recover_cluster`"]
pub struct Recovery {
    /// Whether the survivor has a durable state machine, which may not need a snapshot.
    is_durable: bool,
    machine_at: Option<LogId>,
    applied_index: u64,
    first_command: Option<Bytes>,
    cluster_id: Option<u64>,
}

impl Recovery {
    /// Confirms that entries stored only on the lost members may be lost, and that uncommitted
    /// entries may be applied. Permanently stop all other members first.
    pub fn accept_data_loss() -> Self {
        Self {
            is_durable: false,
            machine_at: None,
            applied_index: 0,
            first_command: None,
            cluster_id: None,
        }
    }

    /// Checks the durable state machine of the survivor too. The recovery is rejected if the
    /// replica could not start with it, or if it has stored commands that the log does not contain,
    /// because it would then skip the new cluster's commands with the same indices.
    pub fn machine(mut self, machine: &impl DurableStateMachine) -> Self {
        self.machine_at = Some(machine.last_persisted().unwrap_or_default().0);
        self.applied_index = machine.applied_index().unwrap_or(0);
        self.is_durable = true;
        self
    }

    /// Declares that the survivor has a durable state machine, which the caller cannot open. Unlike
    /// with [`machine`](Self::machine), the recovery may then succeed although the replica cannot
    /// start. Without either method, a compacted log requires an intact snapshot.
    pub fn unchecked_machine(mut self) -> Self {
        self.is_durable = true;
        self
    }

    /// Sets the first command that the recovered cluster applies. Every present and future replica
    /// applies this command exactly once, so the state machine can use the command to detect that a
    /// recovery took place. The command is stored atomically with the recovery.
    pub fn first_command(mut self, command: impl Into<Bytes>) -> Self {
        self.first_command = Some(command.into());
        self
    }

    /// Sets the id of the new cluster, which is random by default. It must not be zero, and must
    /// never be used for another cluster.
    pub fn cluster_id(mut self, id: u64) -> Self {
        self.cluster_id = Some(id);
        self
    }
}

/// The state of a stopped replica, which is used to choose among several survivors.
///
/// Choose the survivor with the greatest [`last`](Self::last) position. Positions are ordered by
/// term, then by index.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Survivor {
    /// The id of the replica.
    pub replica: ReplicaId,
    /// The id of its cluster.
    pub cluster: u64,
    /// The highest term that it has seen.
    pub term: u64,
    /// The position of the last entry in its log. Other replicas may have later entries.
    pub last: LogId,
    /// The stored commit index. Entries up to `last` may also have been committed.
    pub committed: u64,
    /// The position of its newest snapshot.
    pub snapshot: Option<LogId>,
    /// The latest membership that it has stored.
    pub membership: littleraft::membership::Membership,
    /// Whether the log ends in a torn write. The write was never acknowledged, and is truncated at
    /// the next startup.
    pub is_torn: bool,
}

/// The result of a quorum-loss recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovered {
    /// The survivor's state before the recovery. All entries up to `survivor.last` are now
    /// committed.
    pub survivor: Survivor,
    /// The id of the new cluster.
    pub cluster: u64,
}

/// Reads the data directory of a stopped replica without changing its data. Use it to compare
/// survivors before passing one to [`recover_cluster`].
///
/// # Errors
///
/// Fails if the directory contains no replica, the replica is running, or its log is corrupt.
pub fn inspect_cluster(dir: impl AsRef<Path>) -> Result<Survivor, Error> {
    Ok(LockedDirectory::read(RecoveryEnv::real(), dir.as_ref())?.survivor)
}

/// Like [`inspect_cluster`], but also checks that [`recover_cluster`] would accept the replica.
///
/// # Errors
///
/// Returns the error with which [`recover_cluster`] would reject the replica.
pub fn check_recovery(dir: impl AsRef<Path>, recovery: &Recovery) -> Result<Survivor, Error> {
    let directory = LockedDirectory::read(RecoveryEnv::for_new_cluster()?, dir.as_ref())?;
    directory.check(recovery)?;
    Ok(directory.survivor)
}

/// Recovers a cluster that has permanently lost its majority, by making the stopped replica in
/// `dir` the only voter of a new cluster. Once the replica is running, add members as usual.
///
/// Every entry in the replica's log becomes committed. Acknowledged writes that were stored only on
/// the lost members are lost, and previously uncommitted entries may be applied. Because the
/// cluster id changes, the old members can rejoin only if they are added again with empty data
/// directories.
///
/// The operation is crash-safe and idempotent. After a crash, the directory belongs to either the
/// old or the new cluster, because the recovery is one append to the log. The function has no
/// effect if the directory has already been recovered and the replica is still the only voter.
///
/// ```
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../littleraft/doc/three.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let temp_dir = tempfile::tempdir()?;
/// # let base = temp_dir.path();
/// # let dir = base.join("2");
/// # let hub = MemoryCluster::new();
/// # let start = |id: u64| {
/// #     let replica = Replica::builder(id).members([(1, "one"), (2, "two"), (3, "three")]);
/// #     replica.data_dir(base.join(id.to_string())).cluster(hub.link(id)).start(Counter::default)
/// # };
/// # let replicas = [start(1)?, start(2)?, start(3)?];
/// # replicas[1].propose(3).wait()?;
/// # for replica in replicas { replica.stop().wait()?; }
/// // Replicas 1 and 3 are permanently lost. Replica 2 is stopped, and its data is in `dir`.
/// use littleraft_admin::offline::{Recovery, inspect_cluster, recover_cluster};
///
/// let survivor = inspect_cluster(&dir)?;
/// println!("its log ends at {}", survivor.last);
/// let recovered = recover_cluster(&dir, &Recovery::accept_data_loss())?;
/// println!("its new cluster is {:x}", recovered.cluster);
///
/// let replica = start(2)?; // with its original settings
/// assert_eq!(replica.propose(1).wait()?, 4);
/// # replica.stop().wait()?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// Fails without changing anything if the directory contains no replica, or if the replica is
/// running, has an empty or corrupt log, is not a member, or is already the only voter. It also
/// fails if the replica could not start afterward, for example because its snapshots are corrupt.
pub fn recover_cluster(dir: impl AsRef<Path>, recovery: &Recovery) -> Result<Recovered, Error> {
    recover_cluster_in(RecoveryEnv::for_new_cluster()?, dir.as_ref(), recovery)
}

/// The disk, clock and randomness for a recovery or a restore. The simulator supplies its own.
pub struct RecoveryEnv {
    /// The disk that holds the data directory.
    pub disk: Arc<dyn Disk>,
    /// The current time.
    pub wall: SystemTime,
    /// A random number for the id of the new cluster or data directory.
    pub random: u64,
}

littleraft_core::impl_debug!(RecoveryEnv { wall, random });

impl RecoveryEnv {
    fn real() -> Self {
        Self { disk: Arc::new(RealDisk), wall: RealHost.now().wall, random: RealHost.random() }
    }

    /// Returns the real environment, if it can start a new cluster.
    pub(crate) fn for_new_cluster() -> Result<Self, Error> {
        let env = Self::real();
        check_clock(env.wall)?;
        Ok(env)
    }
}

/// Like [`recover_cluster`], but with a custom environment.
///
/// # Errors
///
/// See [`recover_cluster`].
pub fn recover_cluster_in(
    env: RecoveryEnv,
    dir: &Path,
    recovery: &Recovery,
) -> Result<Recovered, Error> {
    let directory = LockedDirectory::read(env, dir)?;
    let own = directory.check(recovery)?;
    if directory.is_alone() {
        return directory.confirm_earlier_recovery();
    }
    directory.recover(own, recovery)
}

/// A locked data directory and its contents.
struct LockedDirectory {
    env: RecoveryEnv,
    dir: PathBuf,
    log: littleraft_wal::OfflineWal,
    restored: Restored,
    /// A received snapshot that is ahead of the log, because the replica crashed before installing
    /// it. The replica would install this snapshot at its next startup.
    ahead: Option<SnapshotMeta>,
    /// The latest stored membership.
    membership: Membership,
    survivor: Survivor,
}

impl LockedDirectory {
    fn read(env: RecoveryEnv, dir: &Path) -> Result<Self, Error> {
        let dir = dir.to_path_buf();
        let disk = env.disk.clone();
        let read = read_log(disk, &dir)?;
        let Some(log) = read.filter(|log| log.identity().joined_cluster().is_some()) else {
            return Err(Cause::NoReplica { dir }.into());
        };
        let identity = log.identity();
        let restored = log.restored().clone();
        let snapshot = newest_snapshot(&log.snapshots(), &restored)?;
        check_stored_release(&restored, snapshot.as_ref())?;
        let ahead = snapshot.clone().filter(|base| is_ahead(&restored, base.position));
        let membership = match &ahead {
            Some(base) => base.membership.clone(),
            None => newest_membership(&restored),
        };
        let base = ahead.as_ref().unwrap_or(&restored.base).position;
        let last = match &ahead {
            Some(base) => base.position,
            None => last_position(&restored),
        };
        let survivor = Survivor {
            replica: identity.replica,
            cluster: identity.cluster,
            term: restored.hard_state.current_term.max(last.term),
            last,
            committed: restored.hard_state.commit_index.clamp(base.index, last.index),
            snapshot: snapshot.map(|base| base.position),
            membership: (&membership).into(),
            is_torn: log.torn().is_some(),
        };
        Ok(Self { env, dir, log, restored, ahead, membership, survivor })
    }

    /// Checks that the replica can be recovered and can then start. Returns its new membership
    /// entry.
    fn check(&self, recovery: &Recovery) -> Result<Member, Error> {
        let own = self.own_member()?;
        let dir = self.dir.clone();
        let Survivor { cluster, last, .. } = &self.survivor;
        // Only a repeated recovery may find a sole voter.
        if self.is_alone() && self.membership.settings_hash != recovered_hash(*cluster) {
            return Err(Cause::Alone { replica: own.id, dir }.into());
        }
        if last.index == 0 {
            // The replica has not even received the initial state.
            return Err(Cause::NoReplica { dir }.into());
        }
        Markers { disk: self.env.disk.clone(), dir }.check_survivor().map_err(Cause::Blocked)?;
        self.check_machine(recovery)?;
        Ok(own)
    }

    fn own_member(&self) -> Result<Member, Error> {
        let id = self.survivor.replica;
        match self.membership.member(id) {
            Some(member) if member.witness => {
                Err(Cause::Witness { replica: id, dir: self.dir.clone() }.into())
            }
            Some(member) => Ok(Member {
                directory_id: Some(self.log.identity().directory_id),
                replacement: None,
                role: Some(Role::Voter),
                next_role: Some(Role::Voter),
                promote_when_caught_up: false,
                replaces: None,
                ..member.clone()
            }),
            None => Err(Cause::NotAMember { replica: id, dir: self.dir.clone() }.into()),
        }
    }

    fn is_alone(&self) -> bool {
        let voters = self.membership.voting_ids();
        voters.eq([self.log.identity().member_id()])
    }

    /// Accepts a repeated recovery.
    fn confirm_earlier_recovery(self) -> Result<Recovered, Error> {
        let survivor = self.survivor;
        // The earlier recovery may have been killed before it synced its append.
        self.log.open()?.checkpoint()?;
        Ok(Recovered { cluster: survivor.cluster, survivor })
    }

    /// Checks that the log continues from the state machine or from a snapshot, as startup would.
    fn check_machine(&self, recovery: &Recovery) -> Result<(), Error> {
        let begins_at = self.restored.base.position;
        let is_in_log = |at: LogId| contains(&self.restored, at) || self.survivor.last == at;
        // At startup, the state machine's state is replaced only by a snapshot that is newer than
        // that state.
        let is_replaced = |at: LogId| {
            let snapshot = self.survivor.snapshot;
            snapshot.is_some_and(|snapshot| {
                snapshot.index >= begins_at.index && snapshot.index > at.index
            })
        };
        let applied = recovery.applied_index;
        let last = self.survivor.last;
        let needs_snapshot = !recovery.is_durable && begins_at.index > 0;
        match recovery.machine_at {
            None if needs_snapshot && !is_replaced(LogId::default()) => {
                Err(Cause::NoSnapshot { begins_at }.into())
            }
            _ if applied > last.index => Err(Cause::StateMachineAhead { applied, last }.into()),
            Some(at) if !is_in_log(at) && !is_replaced(at) => {
                Err(Cause::StateMachineMismatch { machine_at: at, begins_at, last }.into())
            }
            _ => Ok(()),
        }
    }

    /// Makes `own` the only member of a new cluster, with one append to the log.
    fn recover(self, own: Member, recovery: &Recovery) -> Result<Recovered, Error> {
        // The id is random so that two survivors that are both recovered by mistake do not form a
        // single cluster.
        let candidate = recovery.cluster_id.unwrap_or(self.env.random).max(1);
        // The new id must differ from the old one, so an equal id is inverted.
        let is_new = candidate != self.survivor.cluster;
        let cluster = if is_new { candidate } else { !candidate };
        let membership = Membership {
            version: self.membership.version + 1,
            members: vec![own],
            cluster,
            settings_hash: recovered_hash(cluster),
            predecessor: Some(self.survivor.cluster),
            is_deleted: None,
            ..self.membership.clone()
        };
        let write = self.recovery_write(&membership, recovery);
        let identity = Identity { cluster, ..self.log.identity() };
        self.log.open()?.set_identity(&identity, &[&write])?;
        Ok(Recovered { survivor: self.survivor, cluster })
    }

    /// Returns the write that the replica would make if it won a new term alone and committed
    /// `membership`.
    fn recovery_write(&self, membership: &Membership, recovery: &Recovery) -> Write {
        let term = first_term(self.survivor.term, self.env.wall);
        let newest = self.restored.tail.last().map_or(0, |entry| entry.time);
        let time = newest.max(to_cluster_time(self.env.wall).as_nanos());
        let first = LogId::new(self.survivor.last.index + 1, term);
        let payload = membership.to_bytes();
        let mut entries = vec![entry(first, EntryKind::Membership, time, payload)];
        if let Some(command) = &recovery.first_command {
            let second = LogId::new(first.index + 1, term);
            entries.push(entry(second, EntryKind::Command, time, command.clone()));
        }
        Write {
            id: 0,
            hard_state: HardState {
                current_term: term,
                voted_for: Some(self.log.identity().member_id()),
                commit_index: self.survivor.last.index + entries.len() as u64,
                ..HardState::default()
            },
            base: self.ahead.clone().map(Box::new),
            entries: entries.into(),
        }
    }
}

/// Returns the settings hash of a recovered cluster. It differs from that of the old cluster, so
/// that the survivor does not consider itself a duplicate of that cluster. It also differs from the
/// cluster id, which is the hash of a restored cluster.
fn recovered_hash(cluster: u64) -> u64 {
    !cluster
}

/// Returns whether the log contains the entry at `at`, or starts right after it.
fn contains(log: &Restored, at: LogId) -> bool {
    log.term_at(at.index) == Some(at.term)
}

/// Returns whether a snapshot at `at` is ahead of the log or conflicts with the log. Either case
/// occurs if the snapshot was fully received but the log has not been reset to the snapshot yet.
fn is_ahead(log: &Restored, at: LogId) -> bool {
    at.index >= log.base.position.index && !contains(log, at)
}

/// Returns the newest intact snapshot. Corrupt snapshots are normally skipped, as they are at
/// startup. However, a corrupt snapshot that is ahead of the log is an error, because it means that
/// the replica has lost data.
fn newest_snapshot(
    snapshots: &SnapshotStore,
    log: &Restored,
) -> Result<Option<SnapshotMeta>, Error> {
    let newest = snapshots.newest(LogId::default())?;
    if let Some(error) = newest.unreadable {
        return Err(error.into());
    }
    let found = newest.snapshot.map(|snapshot| snapshot.base().clone());
    let newest_index = found.as_ref().map_or(0, |base| base.position.index);
    let positions = snapshots.list()?;
    let has_lost_data = positions.iter().any(|&at| at.index > newest_index && is_ahead(log, at));
    match newest.corrupt.into_iter().next() {
        Some(corruption) if has_lost_data => Err(Cause::Corrupt(corruption.to_string()).into()),
        _ => Ok(found),
    }
}

fn last_position(log: &Restored) -> LogId {
    let first_of_term = log.terms.last().unwrap_or(&log.base.position);
    LogId::new(log.last, first_of_term.term)
}

/// Creates an entry that has no proposer.
pub(crate) fn entry(position: LogId, kind: EntryKind, time: u64, payload: Bytes) -> Entry {
    Entry { position, proposal: 0, kind, time, checksum: crc32c::crc32c(&payload), payload }
}

impl fmt::Display for Survivor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { replica, cluster, term, last, committed, .. } = self;
        write!(
            f,
            "replica {replica} of cluster {cluster:x}: the log ends at {last}, the commit \
             index is at least {committed}, and the highest term seen is {term}"
        )
    }
}
