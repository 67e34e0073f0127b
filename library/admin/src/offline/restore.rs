//! Bootstraps a new cluster from a backup.
//!
//! A restore creates a data directory with an initial state and initial members, but without a
//! cluster. The members then bootstrap as usual, and compare their backups as part of the settings.
//! The log starts at a synthetic snapshot index, so a member without the backup receives a
//! snapshot.

use std::path::Path;
use std::time::SystemTime;
use std::{fmt, io, panic, thread};

use bytes::Bytes;
use littleraft::internal::{
    FullSnapshot, Sessions, Storage, StorageError, library_state, set_initial_version,
    settings_hash, stage, token_hash,
};
use littleraft::raw::{LibraryState, Snapshot, Stager};
use littleraft_core::{
    ClusterTime, Codec, EntryKind, HardState, Identity, LogId, Member, Membership, ReplicaId,
    SnapshotMeta, Write,
};
use littleraft_wal::Options;

use super::error::{Cause, Error};
use super::fencing::{RESTORE_LEAD, first_term};
use super::recover::{RecoveryEnv, entry};

/// The position after which the log of a restored cluster starts.
const BEGIN: LogId = LogId::new(1, 1);

/// The options for restoring one member of a cluster from a backup; see [`restore_cluster`].
#[derive(Clone, Debug)]
pub struct Restoration {
    replica: ReplicaId,
    members: Vec<Member>,
    pub(crate) token_hash: u64,
    state: String,
    first_command: Option<Bytes>,
    cluster_id: Option<u64>,
    /// The state machine version of the backup. If it is unknown, the members' binaries decide.
    pub(crate) version: Option<u32>,
    /// The cluster from which the backup was taken, if that is known.
    pub(crate) predecessor: Option<u64>,
    /// The time of the restored state.
    pub(crate) time: ClusterTime,
    /// The position after which the log begins.
    pub(crate) begin: LogId,
}

impl Restoration {
    /// Creates the options for member `replica` of a cluster of `members`. `state` must uniquely
    /// identify the backup, for example by its checksum.
    pub fn new(
        replica: impl Into<ReplicaId>,
        members: impl IntoIterator<Item = (impl Into<ReplicaId>, impl Into<String>)>,
        state: impl fmt::Display,
    ) -> Self {
        let members = members.into_iter();
        Self {
            replica: replica.into(),
            members: members.map(|(id, address)| Member::voter(id, address)).collect(),
            token_hash: token_hash(""),
            state: state.to_string(),
            first_command: None,
            cluster_id: None,
            version: None,
            predecessor: None,
            time: ClusterTime::ZERO,
            begin: BEGIN,
        }
    }

    /// Sets the [token](littleraft::config::Config::token) that the replica will be
    /// started with. To restore the same backup with the same members again, use a different token.
    pub fn cluster_token(mut self, token: impl Into<String>) -> Self {
        self.token_hash = token_hash(&token.into());
        self
    }

    /// Sets the first command that the cluster applies. Every present and future replica applies
    /// this command exactly once. The command's timestamp is the Unix epoch. Use the same command
    /// on all members.
    pub fn first_command(mut self, command: impl Into<Bytes>) -> Self {
        self.first_command = Some(command.into());
        self
    }

    /// Sets the id of the new cluster, instead of deriving it from the token, members and backup.
    /// Choose the id at random, and use the same id on all members. It must not be zero.
    pub fn cluster_id(mut self, id: u64) -> Self {
        self.cluster_id = Some(id.max(1));
        self
    }

    /// Names the cluster from which the backup was taken. The restored cluster stops if it finds
    /// that one still working.
    pub fn replaces(mut self, cluster: u64) -> Self {
        self.predecessor = Some(cluster);
        self
    }

    #[cfg(feature = "cli")]
    pub(crate) fn set_roles(&mut self, learners: &[u64], witnesses: &[u64]) {
        for member in &mut self.members {
            if learners.contains(&member.id.0) {
                *member = Member::learner(member.id, &member.address);
            }
            member.witness = witnesses.contains(&member.id.0);
        }
    }

    /// Returns the position and library state that the state machine must store before its replica
    /// starts, as if they had been passed to
    /// [`commit`](littleraft::raw::DurableStateMachine::commit).
    pub fn machine_at(&self) -> (LogId, LibraryState) {
        (self.begin, library_state(&self.base(), &self.sessions()))
    }

    /// The backup's sessions belong to clients of the old cluster, so only the time is kept.
    fn sessions(&self) -> Sessions {
        let mut sessions = Sessions::default();
        sessions.advance_time(self.begin.index, self.time);
        sessions
    }

    fn base(&self) -> SnapshotMeta {
        let mut membership = Membership {
            cluster: self.cluster(),
            token_hash: self.token_hash,
            settings_hash: self.settings_hash(),
            predecessor: self.predecessor,
            ..Membership::initial(self.members.iter().cloned())
        };
        if let Some(version) = self.version {
            set_initial_version(&mut membership, version);
        }
        SnapshotMeta { position: self.begin, membership, terms: [self.begin].into() }
    }

    fn cluster(&self) -> u64 {
        self.cluster_id.unwrap_or(self.settings_hash())
    }

    /// Returns a hash of everything that must be equal on all restored members.
    fn settings_hash(&self) -> u64 {
        let Self { token_hash: token, state, begin, cluster_id, .. } = self;
        let command = crc32c::crc32c(self.first_command.as_deref().unwrap_or_default());
        let backup =
            format!("{token}, restored from {state}-{command:x} at {begin} as {cluster_id:?}");
        settings_hash(token_hash(&backup), &self.members).max(1)
    }

    /// Returns the write that starts the log after the restored state, in a term that never had a
    /// leader. Its entry counts as committed, because no replica without it can be elected.
    fn first_write(&self, now: SystemTime) -> Write {
        let (kind, payload) = match &self.first_command {
            Some(command) => (EntryKind::Command, command.clone()),
            None => (EntryKind::Noop, Bytes::new()),
        };
        let position = LogId::new(self.begin.index + 1, self.begin.term);
        // The timestamp must be the same on all members.
        let entry = entry(position, kind, 0, payload);
        Write {
            id: 0,
            hard_state: HardState {
                current_term: first_term(position.term, now + RESTORE_LEAD),
                commit_index: position.index,
                ..HardState::default()
            },
            base: Some(Box::new(self.base())),
            entries: [entry].into(),
        }
    }
}

/// Creates the data directory for one member of a cluster that is restored from a backup, and
/// returns the new cluster id.
///
/// For an ordinary backup, [`Builder::import`](littleraft::Builder::import) is simpler. Use this
/// function to restore every member without a snapshot transfer.
///
/// Call it at least for the member with the lowest id, and then start all members as usual. Others
/// either start empty and receive a snapshot, or are restored with [`Restoration`]s that differ
/// only in the replica id. Restore all of them if they have a member file that lists an unreachable
/// member, because that prevents an empty member from bootstrapping. The directory must not exist
/// yet. After a failure or crash, remove it and try again.
///
/// This function is for durable state machines: store the backup in the state machine's own
/// storage, at [`Restoration::machine_at`]. The new cluster rejects members of the original
/// cluster, and members that were restored from a different backup.
///
/// ```
/// use littleraft_admin::offline::{Restoration, restore_cluster};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let base = tempfile::tempdir()?;
/// # let dir = base.path().join("1");
/// let members = [(1, "10.0.0.1:7001"), (2, "10.0.0.2:7001"), (3, "10.0.0.3:7001")];
/// let restoration = Restoration::new(1, members, "9f86d081"); // the backup's checksum
/// let cluster = restore_cluster(&dir, &restoration)?; // the same for members 2 and 3
/// let (position, library) = restoration.machine_at(); // store these with the restored state
/// # drop((cluster, position, library));
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// Fails if the replica is not a member, the directory already exists, or an I/O error occurs.
pub fn restore_cluster(dir: impl AsRef<Path>, restoration: &Restoration) -> Result<u64, Error> {
    restore_cluster_in(&RecoveryEnv::for_new_cluster()?, dir.as_ref(), restoration)
}

/// Like [`restore_cluster`], but with a custom environment.
///
/// # Errors
///
/// See [`restore_cluster`].
pub fn restore_cluster_in(
    env: &RecoveryEnv,
    dir: &Path,
    restoration: &Restoration,
) -> Result<u64, Error> {
    create_storage(env, dir, restoration)?.append(&restoration.first_write(env.wall))?;
    Ok(restoration.cluster())
}

/// Creates a data directory whose snapshot is `view`, and returns the new cluster id.
pub(crate) fn restore_view(
    env: &RecoveryEnv,
    dir: &Path,
    restoration: &Restoration,
    view: impl Snapshot,
    stager: Option<&dyn Stager>,
) -> Result<u64, Error> {
    let sessions = restoration.sessions().to_bytes();
    let mut snapshot = FullSnapshot { sessions, view };
    let mut storage = create_storage(env, dir, restoration)?;
    let base = restoration.base();
    if let Some(stager) = stager {
        let mut placeholder =
            stage_view(stager, base.position, snapshot).map_err(StorageError::fatal)?;
        storage.files.save(&base, &mut placeholder)?;
    } else {
        storage.files.save(&base, &mut snapshot)?;
    }
    storage.append(&restoration.first_write(env.wall))?;
    Ok(restoration.cluster())
}

/// Streams a view to a stager, and returns the placeholder to save instead.
fn stage_view(
    stager: &dyn Stager,
    position: LogId,
    mut view: impl Snapshot,
) -> io::Result<impl Snapshot> {
    let (reader, writer) = io::pipe()?;
    thread::scope(|scope| {
        let staging =
            thread::Builder::new().spawn_scoped(scope, || stage(stager, position, reader))?;
        let written = view.write_to(&mut io::BufWriter::new(writer));
        let staged = staging.join().unwrap_or_else(|panic| panic::resume_unwind(panic));
        match written {
            // A broken pipe only means that the stager has failed.
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            _ => staged,
        }
    })
}

/// Creates a directory with an empty log, and without a cluster.
fn create_storage(
    env: &RecoveryEnv,
    dir: &Path,
    restoration: &Restoration,
) -> Result<Storage, Error> {
    let replica = restoration.replica;
    if !restoration.members.iter().any(|member| member.id == replica) {
        let dir = dir.into();
        return Err(Cause::NotAMember { replica, dir }.into());
    }
    let device = env.disk.device(dir).map_err(|error| {
        StorageError::fatal(format!("cannot access {}: {error}", dir.display()))
    })?;
    if device.is_some() {
        return Err(Cause::Exists { dir: dir.into() }.into());
    }
    let identity = Identity { cluster: 0, replica, directory_id: env.random };
    // A host may restore a thousand groups, and the replica enlarges its log as needed.
    let options = Options { first_segment_bytes: 128 << 10, is_frugal: true, ..Options::default() };
    Ok(Storage::open(env.disk.clone(), dir, options, &identity)?)
}
