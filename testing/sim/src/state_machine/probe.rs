//! A wrapper that records the behavior of the user's state machine.

use std::cell::Cell;
use std::fmt::Debug;
use std::io;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use bytes::{Buf, Bytes};
use littleraft::Context;
use littleraft::internal::Sealed;
use littleraft::raw::{
    Encoding, Kind, LibraryState, LogId, RawStateMachine, Snapshot, Stager, fatal,
};
use littleraft_core::Codec;
use littleraft_testing::internal::disk::{LOG_DIR, STATE_DIR, SimDisk};
use littleraft_testing::internal::random::Random;
use littleraft_wal::Disk;
use parking_lot::{Mutex, MutexGuard};

use super::Simulated;
use super::ledger::{Applied, Incarnation, SharedLedger};
use super::staging::SimStager;
use super::stored::Stored;
use crate::settings::setup::Setup;

/// The tag of a command that is sent to another cluster. The ledger does not record it.
pub(crate) const FOREIGN_TAG: u64 = u64::MAX;
/// A file that marks the state as diverged. It is moved and deleted together with the state.
const DIVERGENCE_MARKER: &str = "divergence.tmp";
/// The file in the data directory with which the library keeps a diverged replica paused.
const PAUSE_MARKER: &str = "refuted";
/// The kind of the transient errors that are injected into `apply`.
const TRANSIENT: io::ErrorKind = io::ErrorKind::ResourceBusy;
/// The size up to which the responses of a run cannot fill the cache of the sessions.
const SMALL_RESPONSE_BYTES: usize = 256;

/// Returns the applied index in the status of a replica.
pub(crate) type AppliedIndex = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The user's state machine, which the checks inspect while the applier owns the [`Probe`].
pub(crate) struct SharedMachine<M> {
    machine: Mutex<M>,
    disk: SimDisk,
    incarnation: Incarnation,
}

impl<M: RawStateMachine> SharedMachine<M> {
    pub(crate) fn lock(&self) -> MutexGuard<'_, M> {
        self.machine.lock()
    }

    /// Returns the digest of the state. Each diverged replica has a different one, so that diverged
    /// replicas never form a majority.
    pub(crate) fn digest(&self) -> Option<u64> {
        let has_diverged = self.disk.open(&divergence_marker()).is_ok();
        let deviation = if has_diverged { self.incarnation.id } else { 0 };
        Some(self.lock().digest()? ^ deviation)
    }
}

pub(crate) struct Probe<M> {
    shared: Arc<SharedMachine<M>>,
    applied_index: Option<AppliedIndex>,
    ledger: SharedLedger,
    is_restored: bool,
    /// The on-disk state, if the state is persisted.
    store: Option<Stored>,
    stager: Option<SimStager>,
    random: Random,
    /// The index and the tag of the command whose last attempt has failed.
    failed: Option<(u64, u64)>,
    fails_next_snapshot: Cell<bool>,
}

impl<M: RawStateMachine> Probe<M> {
    pub(crate) fn new(
        machine: M,
        disk: SimDisk,
        incarnation: Incarnation,
        ledger: SharedLedger,
    ) -> Self {
        Self {
            shared: Arc::new(SharedMachine { machine: machine.into(), disk, incarnation }),
            applied_index: None,
            ledger,
            is_restored: false,
            store: None,
            stager: None,
            random: Random::new(incarnation.id << 32 | incarnation.number),
            failed: None,
            fails_next_snapshot: Cell::new(false),
        }
    }

    /// Returns the user's state machine.
    pub(crate) fn machine(&self) -> MutexGuard<'_, M> {
        self.shared.lock()
    }

    /// Connects the probe to its replica, and returns a handle for the checks.
    pub(crate) fn share(&mut self, applied_index: Option<AppliedIndex>) -> Weak<SharedMachine<M>> {
        self.applied_index = applied_index;
        Arc::downgrade(&self.shared)
    }

    /// Returns the index of the last entry whose effect a read observes.
    pub(crate) fn visible_index(&self) -> u64
    where
        M::Response: Debug,
    {
        self.check_not_paused();
        let applied = self.applied_index.as_ref().map(|read| read());
        applied.max(Self::applied_index(self)).unwrap_or(0)
    }

    /// Applies a command as the first entry of a log, without recording it.
    pub(crate) fn preload(&mut self, command: &[u8]) -> io::Result<()> {
        let command = M::COMMAND_ENCODING.decode(&Bytes::copy_from_slice(command))?;
        let context = Context::new(1, SystemTime::UNIX_EPOCH);
        self.machine().apply(command, &context).map(drop)
    }

    /// Stores the state as if it had been written without the library.
    pub(crate) fn store_unreplicated(&mut self) -> io::Result<()> {
        let store = self.store.as_mut();
        store.map_or(Ok(()), |store| {
            store.write(LogId::default(), &LibraryState::default(), &*self.shared.lock())
        })
    }

    /// Persists the state as `setup` specifies.
    pub(crate) fn with_store(mut self, setup: &Setup) -> io::Result<Self> {
        self.stager = setup.stages.then(|| SimStager(self.shared.disk.clone()));
        let store = Stored::open(self.shared.disk.clone(), setup, &mut *self.shared.lock())?;
        self.is_restored = true;
        self.store = Some(store);
        Ok(self)
    }

    /// Checks that the library has not paused the replica whose state it is about to serve.
    fn check_not_paused(&self) {
        if is_paused(&self.shared.disk) {
            let text =
                format!("{} serves its state although it is paused", self.shared.incarnation);
            self.ledger.lock().violate("diverged state does not spread", text);
        }
    }

    /// Fails some attempts to apply a command, and checks that the library retries them.
    fn inject_error(&mut self, index: u64, tag: u64) -> io::Result<()> {
        let mut ledger = self.ledger.lock();
        let mut permille = ledger.apply_errors;
        if let Some(failed) = self.failed.take() {
            permille *= 4;
            ledger.reached.push("apply retried");
            if failed != (index, tag) {
                let text = format!("{} did not retry entry {}", self.shared.incarnation, failed.0);
                ledger.violate("apply retries", text);
            }
        }
        self.fails_next_snapshot.set(self.random.chance_permille(permille));
        if self.random.chance_permille(permille) {
            self.failed = Some((index, tag));
            return Err(TRANSIENT.into());
        }
        Ok(())
    }

    fn is_cacheable(response: &M::Response) -> bool {
        M::RESPONSE_ENCODING.is_some_and(|encoding| {
            encoding.encode(response).is_ok_and(|bytes| {
                bytes.len() <= SMALL_RESPONSE_BYTES && encoding.decode(&bytes).is_ok()
            })
        })
    }
}

pub(crate) fn pause_marker() -> PathBuf {
    Path::new(LOG_DIR).join(PAUSE_MARKER)
}

pub(crate) fn divergence_marker() -> PathBuf {
    Path::new(STATE_DIR).join(DIVERGENCE_MARKER)
}

/// Returns whether a comparison has paused the replica on this disk.
pub(crate) fn is_paused(disk: &SimDisk) -> bool {
    disk.open(&pause_marker()).is_ok()
}

/// A view whose output differs in each call, in its first byte.
pub(crate) struct VaryingSnapshot<S> {
    inner: S,
    calls: u8,
    varies: bool,
}

impl<S: Snapshot> Snapshot for VaryingSnapshot<S> {
    fn write_to(&mut self, out: &mut dyn io::Write) -> io::Result<()> {
        let first = self.calls;
        self.calls = first.wrapping_add(self.varies.into());
        out.write_all(&[first])?;
        self.inner.write_to(out)
    }
}

/// Skips the byte that a [`VaryingSnapshot`] adds.
fn restore_varying(machine: &mut impl RawStateMachine, snapshot: &mut dyn Read) -> io::Result<()> {
    snapshot.read_exact(&mut [0])?;
    machine.restore(snapshot)
}

/// Makes an error of the user's state machine stop the replica, so that it need not support
/// retries.
fn permanent(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::InvalidData => error,
        _ => fatal(error),
    }
}

/// Prefixes a command with its tag.
pub(crate) fn tagged(tag: u64, command: &[u8]) -> Bytes {
    padded(tag, command, 0)
}

/// Like [`tagged`], with `padding` additional bytes that the state machine does not see.
pub(crate) fn padded(tag: u64, command: &[u8], padding: usize) -> Bytes {
    let length = (command.len() as u32).to_le_bytes();
    [&tag.to_le_bytes()[..], &length, command, &vec![0; padding]].concat().into()
}

impl<M: Simulated> RawStateMachine for Probe<M> {
    type Kind = Self;
    type Command = Bytes;
    type Response = M::Response;
    type Snapshot = VaryingSnapshot<M::Snapshot>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;
    const RESPONSE_ENCODING: Option<Encoding<M::Response>> = M::RESPONSE_ENCODING;

    fn apply(&mut self, mut command: Bytes, context: &Context) -> io::Result<M::Response> {
        let index = context.index;
        let term = context.term;
        let tag = command.get_u64_le();
        let length = command.get_u32_le();
        command.truncate(length as usize);
        if tag == FOREIGN_TAG {
            let command = M::COMMAND_ENCODING.decode(&command)?;
            return self.machine().apply(command, context).map_err(permanent);
        }
        self.inject_error(index, tag)?;
        if std::mem::take(&mut self.is_restored) {
            let digest = self.machine().digest();
            self.ledger.lock().compare(self.shared.incarnation, index, digest);
        }
        let response = self
            .machine()
            .apply(M::COMMAND_ENCODING.decode(&command)?, context)
            .map_err(permanent)?;
        let applied = Applied {
            term,
            tag,
            command,
            response: format!("{response:?}"),
            digest: self.machine().digest(),
            by: self.shared.incarnation,
        };
        let mut ledger = self.ledger.lock();
        ledger.record(index, applied);
        ledger.has_uncacheable_response |= !Self::is_cacheable(&response);
        if let Some(stored) = &mut self.store {
            stored.store_command(index, &*self.shared.lock()).map_err(permanent)?;
        }
        Ok(response)
    }

    fn snapshot(&self) -> io::Result<Self::Snapshot> {
        // A paused replica may save a state in memory, but any other snapshot is for a peer.
        if self.store.is_some() {
            self.check_not_paused();
        }
        if self.fails_next_snapshot.take() {
            self.ledger.lock().reached.push("snapshot failed");
            return Err(TRANSIENT.into());
        }
        let varies = self.shared.incarnation.number.is_multiple_of(2);
        Ok(VaryingSnapshot { inner: self.machine().snapshot()?, calls: 0, varies })
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        match &self.stager {
            Some(stager) => restore_varying(&mut *self.machine(), &mut &*stager.load(snapshot)?)?,
            None => restore_varying(&mut *self.machine(), snapshot).map_err(permanent)?,
        }
        self.is_restored = true;
        if let Some(store) = &mut self.store {
            store.store_restored(&*self.shared.lock())?;
        }
        self.shared.disk.delete(&divergence_marker());
        Ok(())
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        self.machine().next_deadline()
    }

    fn on_timer(&mut self, context: &Context) {
        let index = context.index;
        let before = self.machine().digest();
        let mut ledger = self.ledger.lock();
        if self.next_deadline().is_none_or(|deadline| context.time < deadline) {
            let text =
                format!("{} fired a timer at {index} that was not due", self.shared.incarnation);
            ledger.violate("timers", text);
        }
        self.machine().on_timer(context);
        ledger.record_timer(index, before, self.machine().digest());
    }

    fn handle_query(&self, _: &[u8], _: &Context) -> Bytes {
        self.visible_index().to_bytes()
    }

    fn digest(&self) -> Option<u64> {
        self.shared.digest()
    }
}

impl<M: Simulated> Sealed<Self> for Probe<M> {}

impl<M: Simulated> Kind<Self> for Probe<M> {
    fn commit(probe: &mut Self, upto: LogId, library: &LibraryState) -> io::Result<()> {
        let Some(store) = &mut probe.store else {
            return M::Kind::commit(&mut *probe.shared.lock(), upto, library).map_err(permanent);
        };
        store.commit(upto, library, &*probe.shared.lock())?;
        let stager = probe.stager.as_ref();
        stager.map_or(Ok(()), |stager| stager.remove_up_to(store.last_persisted().0.index))
    }

    fn sync(probe: &mut Self) -> io::Result<()> {
        match &mut probe.store {
            Some(store) => store.sync(&*probe.shared.lock()),
            None => M::Kind::sync(&mut *probe.shared.lock()),
        }
    }

    fn is_empty(probe: &Self) -> io::Result<bool> {
        let store = probe.store.as_ref();
        store.map_or_else(|| M::Kind::is_empty(&*probe.shared.lock()), |store| Ok(!store.exists))
    }

    fn applied_index(probe: &Self) -> Option<u64> {
        let stored = probe.store.as_ref().and_then(Stored::applied_index);
        stored.or_else(|| M::Kind::applied_index(&*probe.shared.lock()))
    }

    fn stager(probe: &Self) -> Option<Arc<dyn Stager>> {
        Some(Arc::new(probe.stager.clone()?))
    }

    fn last_persisted(probe: &Self) -> Option<(LogId, LibraryState)> {
        let store = probe.store.as_ref().map(Stored::last_persisted);
        store.or_else(|| M::Kind::last_persisted(&*probe.shared.lock()))
    }
}
