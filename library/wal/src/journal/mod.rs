//! A journal that several logs share, so that one fsync makes the appends of all of them durable.
//!
//! A log keeps a small batch in memory (`unwritten.rs`), and the batch is durable once the journal
//! has a copy (`log.rs`). Many batches later reach their segment in one write, after which the
//! journal drops the copies. It is read only after a crash, and then either continues
//! (`resume.rs`), or completes its logs (`replay.rs`).
//!
//! The journal is itself an ordinary log, with one entry for the copies of each group commit. See
//! "Journals" in `FORMAT.md` for the invariants.

mod copies;
mod log;
mod replay;
mod resume;
mod unwritten;

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::mem;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};

use littleraft_core::{Entry, EntryKind, HardState, Identity, LogId, SnapshotMeta, Write};
use parking_lot::Mutex;

use self::copies::BatchCopy;
pub use self::replay::{MarkedLog, StoredJournal};
use self::resume::CrashedLogs;
pub(crate) use self::unwritten::Unwritten;
use crate::disk::Disk;
use crate::error::Error;
use crate::maintenance::{Maintainer, Shared};
use crate::manifest::Mark;
use crate::wal::{Options, Wal};

/// The journal takes no copies beyond this multiple of the size at which it is trimmed. That also
/// limits the memory of the unwritten batches.
const LIMIT_FACTOR: usize = 4;
/// The growth per log after which a trim is due. A trim costs two fsyncs per log, so a journal with
/// few logs can stay short, which shortens its replay.
const TRIM_BYTES_PER_LOG: usize = 512 << 10;
const FIRST_SEGMENT_BYTES: u64 = 128 << 10;
/// The term of all entries.
const TERM: u64 = 1;

/// The journal of a running process. Its owner [appends](Self::append) whenever it is
/// [ready](Self::ready), and runs its [maintenance](Self::maintain) and its [trims](Self::trim) on
/// other threads.
pub struct Journal {
    id: u64,
    disk: Arc<dyn Disk>,
    trim_bytes: usize,
    crashed: CrashedLogs,
    /// Never held during I/O.
    state: Mutex<State>,
    /// `None` once the journal is closed. The lock is not fair and the writer holds it almost all
    /// the time, so nothing else may wait for it until then.
    wal: Mutex<Option<Wal>>,
    maintainer: Mutex<Option<Maintainer>>,
    trimming: Mutex<()>,
}

littleraft_core::impl_debug!(Journal { id });

#[derive(Default)]
struct State {
    next: Commit,
    writer: Option<Waker>,
    /// The tasks that wait until the journal is [in use](Journal::in_use).
    sleepers: Vec<Waker>,
    /// The logs that may need copies, by the number in their mark.
    logs: BTreeMap<u64, Arc<Shared>>,
    /// The numbers in the marks that this process has issued.
    numbers: Range<u64>,
    /// The numbers in the older marks with which a log has opened.
    resumed: BTreeSet<u64>,
    /// The number of logs that the journal had at the crash, until the first trim.
    crashed_count: usize,
    /// The last durable entry.
    last: u64,
    /// The value of `last` at the start of the last maintenance.
    maintained: u64,
    /// The size of the copies since the last trim.
    bytes: usize,
    /// The last entry that no log needs, until the writer has dropped it.
    obsolete: Option<u64>,
    is_disk_full: bool,
    is_closed: bool,
}

/// The copies of one entry, and the logs that wait for them.
#[derive(Default)]
struct Commit {
    copies: Vec<u8>,
    wakers: Vec<Waker>,
    is_durable: Arc<OnceLock<bool>>,
}

impl Drop for Commit {
    /// Unless the commit has become durable, its logs now sync their own segments.
    fn drop(&mut self) {
        self.is_durable.get_or_init(|| false);
        self.wakers.drain(..).for_each(Waker::wake);
    }
}

/// The methods for the owner.
impl Journal {
    /// Creates a journal in `dir`, which must not exist, with an `id` that is never used again. A
    /// trim is due at the latest when it has grown by `trim_bytes`.
    ///
    /// # Errors
    ///
    /// See [`Wal::open`].
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        id: u64,
        trim_bytes: usize,
    ) -> Result<Arc<Self>, Error> {
        let identity = Identity { cluster: 0, replica: 1.into(), directory_id: id };
        let (wal, found) = Wal::open(disk, dir, options(trim_bytes), &identity)?;
        assert_eq!(found.identity, identity, "an earlier journal should have been removed");
        let state = State { numbers: 1..1, ..State::default() };
        Ok(Self::new(wal, trim_bytes, state, CrashedLogs::new()))
    }

    fn new(wal: Wal, trim_bytes: usize, state: State, crashed: CrashedLogs) -> Arc<Self> {
        Arc::new(Self {
            id: wal.shared.directory_id,
            disk: wal.shared.disk.clone(),
            trim_bytes,
            crashed,
            state: Mutex::new(state),
            maintainer: Mutex::new(Some(wal.maintainer())),
            wal: Mutex::new(Some(wal)),
            trimming: Mutex::new(()),
        })
    }

    /// Waits until there is something to append. Returns `false` once the journal is closed.
    pub async fn ready(&self) -> bool {
        poll_fn(|context| {
            let mut state = self.state.lock();
            if state.is_closed || !state.next.copies.is_empty() || state.obsolete.is_some() {
                return Poll::Ready(!state.is_closed);
            }
            state.writer = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Persists the waiting copies with one fsync, and wakes their logs.
    ///
    /// # Errors
    ///
    /// Fails if the disk fails, after which the owner must [close](Self::close) the journal. A full
    /// disk is not an error.
    pub fn append(&self) -> Result<(), Error> {
        let mut wal = self.wal.lock();
        let Some(wal) = &mut *wal else { return Ok(()) };
        let mut state = self.state.lock();
        let mut commit = mem::take(&mut state.next);
        state.next.copies.reserve(commit.copies.len());
        let index = state.last + 1;
        let write = write_of(index, mem::take(&mut commit.copies), state.obsolete.take());
        drop(state);

        match wal.append(&[&write]) {
            Ok(_) => {
                self.state.lock().last = index;
                commit.is_durable.get_or_init(|| true);
            }
            Err(Error::NoSpace { .. }) => self.state.lock().is_disk_full = true,
            Err(error) => return Err(error),
        }
        self.state.lock().wake_sleepers();
        Ok(())
    }

    /// Waits until maintenance or a trim may be needed, so that an idle host has no timers for them.
    /// Returns `false` once the journal is closed.
    pub async fn in_use(&self) -> bool {
        poll_fn(|context| {
            let mut state = self.state.lock();
            let is_idle = state.logs.is_empty() && state.maintained == state.last;
            if state.is_closed || !is_idle || state.is_trim_due(self.trim_bytes) {
                return Poll::Ready(!state.is_closed);
            }
            state.sleepers.push(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Checks the files, records the journal's end and prepares its next segment. Call it several
    /// times per second while the journal is [in use](Self::in_use).
    ///
    /// # Errors
    ///
    /// Fails if the disk fails or the files were deleted, after which the owner must
    /// [close](Self::close) the journal.
    pub fn maintain(&self) -> Result<(), Error> {
        let mut state = self.state.lock();
        state.maintained = state.last;
        drop(state);
        let Some(maintainer) = &*self.maintainer.lock() else { return Ok(()) };
        // Any other error only shows that the check could not be performed.
        if let Err(lost @ Error::Corrupt(_)) = maintainer.shared.check_files() {
            return Err(lost);
        }
        maintainer.checkpoint()?;
        maintainer.run().map(drop)
    }

    /// Returns whether the journal has grown enough for a [trim](Self::trim), or has no space left.
    pub fn is_trim_due(&self) -> bool {
        self.state.lock().is_trim_due(self.trim_bytes)
    }

    /// Makes all logs complete without the present copies, and then drops those.
    ///
    /// # Errors
    ///
    /// Fails if a log cannot write its batches. The journal then keeps all copies, and the call can
    /// be repeated.
    pub fn trim(&self) -> Result<(), Error> {
        let _trimming = self.trimming.lock();
        let mut crashed = self.crashed.keys().take_while(|_| !self.is_closed());
        crashed.try_for_each(|dir| self.replay_crashed(dir))?;
        // Note the last entry first, so that the syncs cover each copy that is dropped.
        let state = self.state.lock();
        let (last, bytes, logs) = (state.last, state.bytes, state.logs.clone());
        drop(state);
        for (number, log) in logs {
            if self.is_closed() {
                return Ok(());
            }
            let had_ended = log.is_dropped();
            log.sync_unwritten()?;
            // This fails only if it closes the log, whose owner reports that.
            drop(log.checkpoint());
            if had_ended {
                self.forget(number);
            }
        }
        let mut state = self.state.lock();
        state.bytes -= bytes;
        state.crashed_count = 0;
        state.is_disk_full = false;
        state.obsolete = (last > 0).then_some(last);
        state.wake_writer();
        Ok(())
    }

    /// Stops keeping the batches of the closed log in `dir`, which has been removed.
    pub fn discard(&self, dir: &Path) {
        if let Some(copies) = self.crashed.get(dir) {
            *copies.lock() = None;
        }
        self.state.lock().logs.retain(|_, log| log.dir != dir);
    }

    /// Makes all logs sync their own segments from now on, and waits until the files are released.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.next = Commit::default();
        state.wake_writer();
        state.wake_sleepers();
        drop(state);
        *self.maintainer.lock() = None;
        *self.wal.lock() = None;
        drop(self.trimming.lock());
    }

    /// Returns whether the journal has been [closed](Self::close).
    pub fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }
}

/// The methods for the logs.
impl Journal {
    /// Returns a new mark for a log.
    fn register(&self, log: Arc<Shared>) -> Mark {
        let state = &mut *self.state.lock();
        let number = state.numbers.end;
        state.numbers.end += 1;
        state.add(number, log);
        Mark { journal: self.id, log: number, is_lost: false }
    }

    /// Returns whether this process has kept the copies with this number. It has not if their
    /// directory was missing after a crash.
    fn has_copies_of(&self, number: u64) -> bool {
        let state = self.state.lock();
        state.numbers.contains(&number) || state.resumed.contains(&number)
    }

    /// Forgets a log, all of whose batches are durable in its segments.
    fn forget(&self, number: u64) {
        let log = self.state.lock().logs.remove(&number);
        drop(log);
    }

    /// Stores a copy without blocking, and returns whether it is durable. Only one task may poll the
    /// future.
    async fn store(&self, copy: BatchCopy<'_>) -> bool {
        let enqueue = poll_fn(|context| Poll::Ready(self.enqueue(copy, context.waker())));
        let Some(is_durable) = enqueue.await else { return false };
        poll_fn(|_| is_durable.get().copied().map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Adds a copy to the next commit, and returns the outcome of that commit.
    fn enqueue(&self, copy: BatchCopy<'_>, waker: &Waker) -> Option<Arc<OnceLock<bool>>> {
        let state = &mut *self.state.lock();
        if state.is_closed || state.is_disk_full || state.bytes >= LIMIT_FACTOR * self.trim_bytes {
            return None;
        }
        state.bytes += copy.bytes.len();
        copy.encode(&mut state.next.copies);
        state.next.wakers.push(waker.clone());
        state.wake_writer();
        Some(state.next.is_durable.clone())
    }
}

impl State {
    fn add(&mut self, number: u64, log: Arc<Shared>) {
        self.logs.insert(number, log);
        self.wake_sleepers();
    }

    fn is_trim_due(&self, trim_bytes: usize) -> bool {
        let logs = self.logs.len().max(self.crashed_count).max(1);
        let limit = trim_bytes.min(logs * TRIM_BYTES_PER_LOG);
        self.bytes >= limit || self.is_disk_full
    }

    fn wake_sleepers(&mut self) {
        self.sleepers.drain(..).for_each(Waker::wake);
    }

    fn wake_writer(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }
}

fn options(trim_bytes: usize) -> Options {
    Options {
        segment_bytes: trim_bytes as u64 / 2,
        first_segment_bytes: FIRST_SEGMENT_BYTES,
        tail_bytes: 0,
        leaves_room: true,
        ..Options::default()
    }
}

/// Returns the write that stores `copies` at `index`, and drops the entries up to `obsolete`.
fn write_of(index: u64, copies: Vec<u8>, obsolete: Option<u64>) -> Write {
    let entry = Entry {
        position: LogId::new(index, TERM),
        proposal: 0,
        kind: EntryKind::Command,
        time: 0,
        checksum: crc32c::crc32c(&copies),
        payload: copies.into(),
    };
    let base = |index| SnapshotMeta { position: LogId::new(index, TERM), ..Default::default() };
    let base = obsolete.map(base).map(Box::new);
    Write { id: 0, hard_state: HardState::default(), base, entries: [entry].into() }
}
