//! A group that begins with a state from elsewhere: a backup's.
//!
//! Each member's directory is made by itself, with nobody to ask. So that all become one cluster, and another than any
//! before, the cluster's id is made of token and members, as ever, and of the name of the state. The log begins after an
//! entry that never was: who joins later can't be brought up to date by the log alone, and gets the state by a snapshot.

use little_raft_engine::library_state;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use little_raft_core::{
    Base, Codec, EntryKind, HardState, Member, Membership, Position, ReplicaId, Write,
};
use little_raft_wal::{Options, RealDisk, Rewrite, Survivor};

use super::recover::entry;
use crate::error::RecoverError;
use crate::replay::Replay;
use little_raft::internals::WalStorage;
use little_raft::internals::random;
use little_raft::internals::staged;
use little_raft_engine::error::StorageError;
use little_raft_engine::identity::cluster_id;
use little_raft_engine::raw::{LibraryState, RawStateMachine};
use little_raft_engine::storage::{Identity, Storage, save};
use little_raft_engine::{FullSnapshot, Sessions, Versions};

/// The position after which the log of a restored group begins.
const BEGIN: Position = Position::new(1, 1);

/// One member of a group that begins with a state from elsewhere; see [`restore_group`].
#[derive(Clone, Debug)]
pub struct Restoration {
    replica: ReplicaId,
    members: Vec<Member>,
    token: String,
    state: String,
    first_command: Option<Bytes>,
    cluster_id: Option<u64>,
    versions: Versions,
    /// The position after which the log begins.
    begin: Position,
}

impl Restoration {
    /// Member `replica` of a group of `members`, which begins with the state that is named `state`: by its checksum, so
    /// that no other has that name.
    pub fn new(
        replica: impl Into<ReplicaId>,
        members: impl IntoIterator<Item = (impl Into<ReplicaId>, impl Into<String>)>,
        state: impl fmt::Display,
    ) -> Self {
        let members = members.into_iter();
        Self {
            replica: replica.into(),
            members: members
                .map(|(id, address)| Member::voter(id, address))
                .collect(),
            token: String::new(),
            state: state.to_string(),
            first_command: None,
            cluster_id: None,
            versions: Versions::default(),
            begin: BEGIN,
        }
    }

    /// Sets the [token](little_raft::config::BootstrapOptions::token) that the replica will be
    /// started with. To restore the same state with the same members again, use another token.
    pub fn cluster_token(mut self, token: impl Into<String>) -> Self {
        self.token = token.into();
        self
    }

    /// The first command that the group applies, once, on every replica that it ever has. Its time is the beginning of 1970.
    /// Give all members the same.
    pub fn first_command(mut self, command: impl Into<Bytes>) -> Self {
        self.first_command = Some(command.into());
        self
    }

    /// The id of the new cluster, in place of one that is made of token, members and state. Draw it at random, and give all members the
    /// same. Nothing then checks that they have the same state and members.
    pub fn cluster_id(mut self, id: u64) -> Self {
        self.cluster_id = Some(id);
        self
    }

    /// Sets the cluster version at which the backup was taken. Use the same value on all members.
    ///
    /// Without it, the cluster starts at the version of its first leader, or at 0 if there is a
    /// [first command](Self::first_command). [`Replay::restore_group`] keeps the replay's version.
    pub fn cluster_version(mut self, version: u32) -> Self {
        self.versions = Versions::starting_at(version);
        self
    }

    /// The replica whose directory is made.
    pub fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// Whether that replica is one of the members. If not, the restore is refused.
    pub fn is_member(&self) -> bool {
        self.members.iter().any(|member| member.id == self.replica)
    }

    /// A hash of the token and the members. It is the id of a group that begins with them, and without a state.
    pub fn members_hash(&self) -> u64 {
        cluster_id(&self.token, &self.members)
    }

    /// The position and library state that the state machine must have stored with its state before its replica starts, as if
    /// [`commit`](little_raft::raw::DurableStateMachine::commit) had been called with them.
    pub fn machine_at(&self) -> (Position, LibraryState) {
        let mut sessions = Sessions::default();
        sessions.versions = self.versions.clone();
        (self.begin, library_state(&self.base(), &sessions))
    }

    fn base(&self) -> Base {
        Base {
            position: self.begin,
            membership: Membership::initial(self.members.iter().cloned()),
            terms: [self.begin].into(),
        }
    }

    fn cluster(&self) -> u64 {
        let command = self.first_command.as_deref().unwrap_or_default();
        let command = crc32c::crc32c(command);
        let token = format!("{}, restored from {}-{command:x}", self.token, self.state);
        self.cluster_id.unwrap_or(cluster_id(&token, &self.members))
    }

    /// The log begins after the state, in a term that nobody led.
    fn beginning(&self) -> Write {
        Write {
            number: 0,
            hard_state: hard_state(self.begin),
            base: Some(Box::new(self.base())),
            entries: [].into(),
        }
    }

    /// All members have it from the start, so it is committed.
    fn first_entry(&self) -> Write {
        let (kind, payload) = match &self.first_command {
            Some(command) => (EntryKind::Command, command.clone()),
            None => (EntryKind::Noop, Bytes::new()),
        };
        let position = Position::new(self.begin.index + 1, self.begin.term);
        // The time is the same for all.
        let entry = entry(position, kind, 0, payload);
        Write {
            number: 0,
            hard_state: hard_state(position),
            base: None,
            entries: [entry].into(),
        }
    }
}

fn hard_state(committed: Position) -> HardState {
    HardState {
        term: committed.term,
        vote: None,
        committed: committed.index,
        ..HardState::default()
    }
}

/// Makes the data directory of one member of a group that begins with a state from elsewhere, and returns the new
/// cluster's id. Do so for a majority of the members at least, each with the same [`Restoration`] but for its replica;
/// then start them as any new group. The directory must not be there yet; after a failure or a crash it is to be
/// removed, and made again.
///
/// It is for durable machines: put the state into the machine's own storage, as being at
/// [`Restoration::machine_at`]. Members of whatever the state was copied from are refused, and so is who was restored
/// from another one.
///
/// ```
/// use little_raft_tools::restore::{Restoration, restore_group};
///
/// # fn main() -> Result<(), little_raft_tools::RecoverError> {
/// # let dir = std::env::temp_dir().join(format!("little-raft-restored-{}", std::process::id()));
/// let members = [(1, "10.0.0.1:7001"), (2, "10.0.0.2:7001"), (3, "10.0.0.3:7001")];
/// let restoration = Restoration::new(1, members, "9f86d081"); // the backup's checksum
/// let cluster = restore_group(&dir, &restoration)?; // on the others with 2 and 3: it is the same
/// let (position, library) = restoration.machine_at(); // to be stored with the backup's state
/// # std::fs::remove_dir_all(&dir).expect("it was made");
/// # drop((cluster, position, library));
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// If there is something, or the disk refuses.
pub fn restore_group(
    dir: impl AsRef<Path>,
    restoration: &Restoration,
) -> Result<u64, RecoverError> {
    make(dir.as_ref(), restoration)?;
    rename(dir.as_ref().into(), restoration)
}

impl<M: RawStateMachine> Replay<M> {
    /// Does what [`restore_group`] does, for a group that begins with this state. It works for all machines, since the directory gets a
    /// snapshot. The log goes on above [`position`](Self::position).
    ///
    /// `new` is the empty machine with which the replica will be started. If it has a
    /// [stager](little_raft::raw::DurableStateMachine::stager), that receives the data.
    ///
    /// # Errors
    /// Those of [`restore_group`], and those of both machines.
    pub fn restore_group(
        &self,
        dir: impl AsRef<Path>,
        restoration: &Restoration,
        new: &M,
    ) -> Result<u64, RecoverError> {
        let at = self.position();
        let restoration = &Restoration {
            begin: Position::new(at.index + 1, at.term + 1),
            ..restoration.clone()
        };
        // The sessions belong to clients of the old cluster. Only time and version are kept.
        let mut sessions = Sessions::default();
        sessions.tell_time(self.time());
        sessions.versions = Versions::starting_at(self.cluster_version());
        let mut snapshot = FullSnapshot {
            sessions: sessions.to_bytes(),
            view: self.machine().snapshot().map_err(StorageError::fatal)?,
        };
        let storage = make(dir.as_ref(), restoration)?;
        let files = staged(storage.snapshots(), new);
        save(&*files, &restoration.base(), &mut snapshot)?;
        drop((files, storage));
        rename(dir.as_ref().into(), restoration)
    }
}

/// As if it had been started by those settings, which it is to be started by.
fn make(dir: &Path, restoration: &Restoration) -> Result<WalStorage, RecoverError> {
    let replica = restoration.replica;
    if !restoration.is_member() {
        let dir = dir.into();
        return Err(RecoverError::NotAMember { replica, dir });
    }
    if dir.exists() {
        return Err(RecoverError::Exists { dir: dir.into() });
    }
    let mut storage = WalStorage::new(dir);
    storage.open(&Identity {
        cluster: restoration.members_hash(),
        replica,
        initial_members: restoration.members.clone(),
        directory_id: random(),
        boot: 0,
    })?;
    storage.append(&[restoration.beginning()])?;
    Ok(storage)
}

/// To a cluster that nobody can take for another.
fn rename(dir: PathBuf, restoration: &Restoration) -> Result<u64, RecoverError> {
    let found = Survivor::read(Arc::new(RealDisk), &dir, Options::default())?;
    let Some(found) = found else {
        return Err(RecoverError::NoReplica { dir });
    };
    let cluster = restoration.cluster();
    found.rewrite(Rewrite {
        cluster,
        initial_members: restoration.members.clone(),
        write: restoration.first_entry(),
    })?;
    Ok(cluster)
}
