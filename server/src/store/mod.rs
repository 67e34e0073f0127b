//! The multi-version (MVCC) store. Every write creates a new revision, and old revisions remain
//! readable until they are compacted.
//!
//! The Raft log serves as the store's journal. Applying a command changes only the in-memory index
//! and recent records. A background thread later writes those records to the file in batches,
//! together with a checkpoint ([`Checkpoint`]) that holds their log position. After a crash, the
//! log is replayed from the checkpoint.
//!
//! Reads bypass the applier. A read briefly holds a lock while it selects versions in the index and
//! opens a view of the file. It then releases the lock and reads the values.

mod applied;
mod auth_commands;
mod budget;
mod check;
mod checkpoint;
mod defragment;
mod disk;
mod error;
mod estimates;
mod events;
mod execute;
mod hash;
mod health;
mod index;
mod lease_commands;
mod lease_deadlines;
mod leases;
mod lookup;
mod maintenance;
mod permissions;
mod range;
mod range_stream;
mod reader;
mod record;
mod registry;
mod reserve;
mod restore;
mod salvage;
mod scans;
mod scrub;
mod snapshot;
mod space;
mod span;
mod staging;
mod state;
mod sum;
#[cfg(test)]
pub(crate) mod tests;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use littleraft::Context;
use littleraft::raw::{
    Durable, DurableStateMachine, Encoding, JoinPolicy, LibraryState, LogId, RawStateMachine,
    Stager,
};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use prost::Message;
use tokio::sync::watch;

use crate::command::command::Kind;
use crate::command::{Caller, Command, to_unix_nanos};
pub use applied::PendingResponse;
use budget::Budget;
pub use check::{
    delete_range as check_delete_range, put as check_put, put_cost, range as check_range,
    range_stream as check_range_stream, reads_only, serializable, txn as check_txn, txn_cost,
};
pub use checkpoint::Checkpoint;
use disk::Disk;
pub use error::{DefragmentError, Rejection, StoreError};
pub use events::{EventFilter, Events};
pub use execute::{CommandResponse, REVISION_MAX};
pub use hash::Hash;
use health::Health;
pub use lease_commands::TTL_MAX;
pub use lease_deadlines::{LeaseQuery, LeaseQueryResponse, LeaseTime};
use maintenance::{Maintenance, Signal};
pub use permissions::{AuthRejection, AuthVersion, Permissions, ROOT};
pub use range::RangeResult;
pub use range_stream::{CHUNK_BYTES, RangeStream};
pub use record::{Record, Revision};
pub use registry::{Attributes, Registry};
use restore::PendingRestore;
pub use salvage::Salvage;
use scans::LongScans;
pub use snapshot::{SnapshotReader, StoreView, Summary, summary};
use space::Space;
pub use span::{Edge, one_key, span};
use staging::Staging;
use state::State;

/// The interval at which the applier passes the lock to waiting readers. Doing so after each
/// command would cost a context switch for each.
const FAIRNESS_INTERVAL: Duration = Duration::from_millis(1);

/// Encodes a command for the log, with this version's cost limits.
pub fn encode(kind: Kind) -> Bytes {
    encode_for(None, kind)
}

/// Encodes a command for the log on behalf of `caller`.
pub fn encode_for(caller: Option<Caller>, kind: Kind) -> Bytes {
    let command = Command { limits: budget::limits(&kind), kind: Some(kind), caller };
    command.encode_to_vec().into()
}

/// The store. It is owned by the library's applier.
pub struct Store {
    reader: Reader,
    maintenance: Maintenance,
    /// A restored snapshot that takes effect at the next commit.
    pending_restore: Option<PendingRestore>,
    /// The staging area for received snapshots. `None` unless the store is in a directory on disk.
    staging: Option<Arc<Staging>>,
    unlocked_fairly_at: Instant,
}

/// A handle for reading the store; cheap to clone.
#[derive(Clone)]
pub struct Reader {
    shared: Arc<Shared>,
}

struct Shared {
    /// This lock is not poisoned by a panic, so reads continue while the replica stops.
    state: RwLock<State>,
    disk: Disk,
    /// Whether the maintenance thread has exited. Subscribers are also notified after each round.
    maintenance_exited: watch::Sender<bool>,
    long_scans: LongScans,
    /// The latest committed revision.
    latest_revision: watch::Sender<i64>,
    /// The latest committed version of the users and roles.
    auth_version: watch::Sender<AuthVersion>,
    /// The earliest lease deadline.
    first_lease_deadline: watch::Sender<Option<u64>>,
    signal: Signal,
}

impl Shared {
    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.try_write().unwrap_or_else(|| {
            self.long_scans.record_waiting_write();
            self.state.write()
        })
    }

    fn execute(
        &self,
        state: &mut State,
        position: LogId,
        time: u64,
        command: &Bytes,
    ) -> Result<PendingResponse, Rejection> {
        if self.health().failure().is_some() {
            return Err(Rejection::Corrupt);
        }
        let unknown = |reason: String| {
            let error = StoreError::UnknownCommand { position, reason };
            self.health().fail(error)
        };
        let Command { kind, limits, caller } =
            Command::decode(command.clone()).map_err(|error| unknown(error.to_string()))?;
        let kind = kind.ok_or_else(|| unknown("unrecognized type".into()))?;
        if matches!(&kind, Kind::Txn(request) if check::has_unknown_operation(request)) {
            return Err(unknown("unrecognized operation in a transaction".into()).into());
        }
        permissions::check_permission(state, &caller.unwrap_or_default(), &kind)?;
        execute::apply(state, &self.disk, time, kind, Budget::new(limits))
    }

    fn health(&self) -> &Health {
        self.disk.health()
    }

    /// Call this with the write lock, so that no reader sees later events before the change.
    fn notify_auth(&self, state: &State) {
        send_if_changed(&self.auth_version, AuthVersion::of(&state.auth));
    }

    /// Notifies subscribers of a commit.
    fn notify_commit(&self, revision: i64, first_lease_deadline: Option<u64>) {
        send_if_changed(&self.latest_revision, revision);
        send_if_changed(&self.first_lease_deadline, first_lease_deadline);
    }
}

fn send_if_changed<T: PartialEq + Copy>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| std::mem::replace(current, value) != value);
}

impl Store {
    /// Opens the store at `path`, or creates an empty one. Reads and verifies the entire file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is in use, is corrupt or has a newer format, or on an I/O
    /// error.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        Self::in_directory(Disk::open(path)?, path)
    }

    /// Opens the store like [`open`](Self::open), and reserves disk space for use when the disk is
    /// full.
    ///
    /// # Errors
    ///
    /// Fails like [`open`](Self::open).
    pub fn open_with_reserve(path: &Path) -> Result<Self, StoreError> {
        // Set up the space reserve first, because opening the store on a full disk may require
        // releasing part of the reserve.
        let space = Space::with_reserve(path);
        Self::in_directory(Disk::open_in(space, path)?, path)
    }

    fn in_directory(disk: Disk, path: &Path) -> Result<Self, StoreError> {
        let mut store = Self::load(disk, Maintenance::start)?;
        let staging = Staging::next_to(path).map_err(|error| {
            StoreError::from_redb(path, "list the directory of", redb::Error::Io(error))
        })?;
        store.staging = Some(staging.into());
        Ok(store)
    }

    /// Creates an in-memory store for tests and simulations. It has no background thread, so
    /// records are written only by [`flush`](Self::flush).
    ///
    /// # Errors
    ///
    /// Does not fail in practice.
    pub fn in_memory() -> Result<Self, StoreError> {
        Self::with_backend(Path::new("(in memory)"), redb::backends::InMemoryBackend::new())
    }

    /// Opens a store on a custom backend, for simulations. It has no background thread, so records
    /// are written only by [`flush`](Self::flush). `path` is used in error messages.
    ///
    /// # Errors
    ///
    /// Fails like [`open`](Self::open).
    pub fn with_backend(
        path: &Path,
        backend: impl redb::StorageBackend,
    ) -> Result<Self, StoreError> {
        Self::without_thread(Disk::with_backend(path, backend, disk::CACHE_BYTES)?)
    }

    fn without_thread(disk: Disk) -> Result<Self, StoreError> {
        Self::load(disk, Maintenance::without_thread)
    }

    fn load(
        disk: Disk,
        maintain: impl FnOnce(&Arc<Shared>) -> Maintenance,
    ) -> Result<Self, StoreError> {
        let state = State::load(&disk)?;
        let auth_version = watch::Sender::new(AuthVersion::of(&state.auth));
        let latest_revision = watch::Sender::new(state.committed.revision);
        let first_lease_deadline = watch::Sender::new(state.leases.deadlines.first());
        let state = RwLock::new(state);
        let shared = Arc::new(Shared {
            state,
            disk,
            maintenance_exited: watch::Sender::default(),
            long_scans: LongScans::default(),
            latest_revision,
            auth_version,
            first_lease_deadline,
            signal: Signal::default(),
        });
        Ok(Self {
            maintenance: maintain(&shared),
            reader: Reader { shared },
            pending_restore: None,
            staging: None,
            unlocked_fairly_at: Instant::now(),
        })
    }

    /// Returns a read handle that is independent of the applier.
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// Applies an encoded command. `time` is the entry's timestamp in nanoseconds since the Unix
    /// epoch.
    ///
    /// # Errors
    ///
    /// Returns an error if the command is rejected or the store has failed.
    pub fn execute(
        &mut self,
        position: LogId,
        time: u64,
        command: &Bytes,
    ) -> Result<PendingResponse, Rejection> {
        assert!(
            self.pending_restore.is_none(),
            "a restored snapshot must be committed before commands are applied"
        );
        let shared = &self.reader.shared;
        let mut state = shared.write();
        let response = shared.execute(&mut state, position, time, command);
        // The next command would take the lock before a reader that has been woken.
        if self.unlocked_fairly_at.elapsed() >= FAIRNESS_INTERVAL {
            self.unlocked_fairly_at = Instant::now();
            RwLockWriteGuard::unlock_fair(state);
        }
        response
    }

    /// Makes all committed records durable and removes compacted ones.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be written.
    pub fn flush(&self) -> Result<(), StoreError> {
        maintenance::run(&self.reader.shared)
    }

    fn shared(&self) -> &Shared {
        &self.reader.shared
    }
}

impl RawStateMachine for Store {
    type Kind = Durable;
    type Command = Bytes;
    type Response = Result<PendingResponse, Rejection>;
    type Snapshot = StoreView;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<Self::Response> {
        let position = LogId::new(context.index, context.term);
        Ok(self.execute(position, to_unix_nanos(context.time), &command))
    }

    fn snapshot(&self) -> io::Result<StoreView> {
        let state = self.shared().read();
        let view = self.shared().disk.isolated_view()?;
        Ok(StoreView::new(&state, view))
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        self.begin_restore(snapshot)
    }

    fn handle_query(&self, query: &[u8], context: &Context) -> Bytes {
        self.lease_times(query, context)
    }

    fn digest(&self) -> Option<u64> {
        Some(self.shared().read().digest.into())
    }

    /// A member receives all data, so only `member add`, which needs the root role, may add one
    /// while authentication is enabled.
    fn join_policy(&self) -> JoinPolicy {
        if self.shared().read().auth.enabled {
            JoinPolicy::ListedOnly
        } else {
            JoinPolicy::TokenOptional
        }
    }
}

impl DurableStateMachine for Store {
    fn commit(&mut self, up_to: LogId, library: &LibraryState) -> io::Result<()> {
        if let Some(staging) = &self.staging {
            staging.remove_up_to(up_to.index);
        }
        if let Some(restore) = self.pending_restore.take() {
            return self.finish_restore(restore, up_to, library);
        }
        if let Some(failure) = self.shared().health().failure() {
            return Err(failure.clone().into());
        }
        let mut state = self.shared().write();
        let has_compacted = state.compacted > state.committed.compacted;
        state.committed = state.checkpoint(up_to, library);
        let recent_bytes = state.recent_bytes;
        let revision = state.revision;
        let first_lease_deadline = state.leases.deadlines.first();
        self.shared().notify_auth(&state);
        drop(state);
        self.shared().notify_commit(revision, first_lease_deadline);
        self.maintenance.notify_commit(recent_bytes, has_compacted);
        Ok(())
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        let state = self.shared().read();
        let Checkpoint { position, library, .. } = &state.durable;
        (position.index > 0).then(|| (*position, library.clone()))
    }

    fn is_empty(&self) -> io::Result<bool> {
        let state = self.shared().read();
        let empty = Checkpoint::default();
        Ok(state.committed.revision == empty.revision && state.committed.registry == empty.registry)
    }

    fn stager(&self) -> Option<Arc<dyn Stager>> {
        Some(self.staging.clone()?)
    }
}
