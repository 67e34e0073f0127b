//! Applies committed entries to the state machine, in order and in batches. Applying entries does
//! not block heartbeats.

mod snapshot_policy;

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use littleraft_core::{
    Apply, Entry as LogEntry, Input, LeaderQuery, LogId, MemberId, ReplicaId, SnapshotMeta,
};

use crate::callback::read_only;
use crate::error::{ProposeError, ReadError, StopReason, StorageError, UnknownCause};
use crate::event::Observer;
use crate::machine::digests::{DigestMismatch, DigestReport};
use crate::machine::replicated::Replicated;
use crate::machine::retry::{Pause, Retry};
use crate::pending::Responder;
use crate::raw::{Kind, RawStateMachine};
use crate::requests::outcome::Waiters;
use crate::requests::reads::ReadTask;
use crate::snapshots::source::{Source, SourceRequest};
use crate::snapshots::stream::FullSnapshot;
use crate::storage::{LogReader, SnapshotFiles};

/// How long a driver applies a batch before it [yields](Applier::run_until), so that responses are
/// released and the engine can measure the apply rate.
pub const APPLY_SLICE: Duration = Duration::from_millis(100);
/// The maximum size of one read from the log, in bytes.
const READ_BYTES_MAX: usize = 1 << 20;
/// The number of applied entries or bytes after which a durable state machine is polled for its
/// durable index. If the snapshot interval is shorter, that interval is used instead.
const DURABLE_EVERY_COUNT: u64 = 1_000;
const DURABLE_EVERY_BYTES: usize = 4 << 20;

/// The number of entries or bytes that are applied but not durable, from which the status reports
/// that a state machine does not sync.
const UNSYNCED_MAX: (u64, usize) = (100_000, 256 << 20);
const NOT_SYNCED: &str = "the state machine does not become durable, so the log keeps growing; \
                          implement `DurableStateMachine::sync`";

/// The owner of the state machine, and the only component that modifies it.
pub struct Applier<M: RawStateMachine> {
    id: ReplicaId,
    state: Replicated<M>,
    config: ApplierConfig,
    reader: Arc<dyn LogReader>,
    snapshots: Arc<dyn SnapshotFiles>,
    /// The last applied index, shared with other threads. It is updated before the entry's waiters
    /// are answered.
    shared_applied: Arc<AtomicU64>,
    /// Entries and bytes applied since the last snapshot, or since the durable index was last
    /// polled.
    since_count: u64,
    since_bytes: usize,
    /// The bytes applied since the durable index last advanced.
    unsynced_bytes: usize,
    saving: bool,
    /// Set while an in-memory state is being copied or encoded for a snapshot.
    pub(crate) is_encoding: Arc<AtomicBool>,
    /// The reason why the last attempt to take or save a snapshot failed, if it did.
    snapshot_error: Option<Arc<str>>,
    /// Pending snapshot requests, each with the index that the snapshot must cover.
    snapshot_requests: Vec<(u64, Responder<u64, ReadError>)>,
    /// The newest saved snapshot. Always `None` for a durable state machine.
    newest: Option<SnapshotMeta>,
    /// The size of that snapshot, in bytes.
    newest_bytes: usize,
    /// The index of the last snapshot that was read back in order to free disk space.
    last_read_back: u64,
    is_disk_full: bool,
    /// The index of the last snapshot installed into a durable state machine. The snapshot is
    /// removed once that index is durable.
    received: Option<u64>,
    /// The last known durable index of a durable state machine.
    durable: u64,
    /// The index of the last snapshot that was installed since startup, or zero.
    installed: u64,
    /// Reads that wait for a snapshot to be installed. This is `Some` if the next entries to apply
    /// have been compacted and the snapshot that replaces them has not been installed yet.
    until_install: Option<Vec<Box<dyn ReadTask<M>>>>,
    /// Receives warnings about non-fatal failures.
    pub observer: Option<Observer>,
}

littleraft_core::impl_debug!(Applier<M: RawStateMachine>);

/// The snapshot policy, the session limit and the reaction to a divergence.
#[derive(Clone, Copy, Debug)]
pub struct ApplierConfig {
    /// The number of entries after which a snapshot is taken, regardless of their size.
    pub snapshot_entries: u64,
    /// The minimum and maximum log growth that triggers a snapshot, in bytes. Within these limits,
    /// the threshold is the size of the last snapshot, so that a large state is not rewritten after
    /// a few commands.
    pub snapshot_bytes: (usize, usize),
    /// The maximum number of sessions, beyond which the least recently used session is evicted. The
    /// limit must be the same on every replica.
    pub max_sessions: usize,
    /// Whether the replica stops if a majority has another digest.
    pub stop_on_divergence: bool,
}

impl Default for ApplierConfig {
    fn default() -> Self {
        Self {
            snapshot_entries: u64::MAX,
            snapshot_bytes: (16 << 20, 1 << 30),
            max_sessions: 4_096,
            stop_on_divergence: false,
        }
    }
}

/// A task for the applier. Tasks run in order.
pub enum ApplyWork<M: RawStateMachine> {
    /// Apply entries.
    Batch(Batch<M::Response>),
    /// Replace the state with the given snapshot.
    Install(SnapshotMeta),
    /// Serve a read from the current state.
    Read(Box<dyn ReadTask<M>>),
    /// Answer a leader query.
    LeaderQuery(LeaderQuery),
    /// Find or create a snapshot for a follower.
    Source(SourceRequest),
    /// Take a snapshot of the applied state, at a user's request.
    Snapshot(Responder<u64, ReadError>),
    /// Report the result of saving a snapshot, so that the next snapshot can be taken.
    Saved(Result<SnapshotMeta, Arc<str>>),
    /// Report whether the disk is full, in which case the applier tries to free space.
    DiskFull(bool),
    /// Export entries or a view of the state.
    Export(Export<M>),
}

littleraft_core::impl_debug!(ApplyWork<M: RawStateMachine>);

/// A callback that reads entries or a view from the applier, and answers the request.
pub type Export<M> = Box<dyn FnOnce(Result<&Applier<M>, ReadError>) + Send>;

/// Entries to apply, and their waiters.
pub struct Batch<R> {
    /// The entries.
    pub apply: Apply,
    /// The waiters for these entries.
    pub waiters: Waiters<R>,
}

littleraft_core::impl_debug!(Batch<R> { apply });

/// The result of a batch or of an installed snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct Applied {
    /// The last applied index.
    pub index: u64,
    /// The size of the entries in this batch, in bytes.
    pub bytes: usize,
    /// The durable index, if a durable state machine was polled.
    pub durable: Option<u64>,
    /// The index of a verified snapshot, before which no entries are retained because space is low.
    pub verified: Option<u64>,
    /// The free space on the log's disk in bytes, if known.
    pub free_bytes: Option<u64>,
    /// A state digest to report to the other replicas.
    pub digest_report: Option<DigestReport>,
    /// Whether a digest comparison is due.
    pub is_comparison_due: bool,
    /// The cluster time at which the state machine's timer fires.
    pub next_deadline: Option<u64>,
}

/// The results of an applier task.
pub struct ApplyOutcome<M: RawStateMachine> {
    /// The progress report for the engine.
    pub applied: Option<Applied>,
    /// The remainder of an interrupted batch, which must run before any other work.
    pub rest: Option<ApplyWork<M>>,
    /// The answer to a leader query, for the Raft core.
    pub answer: Option<Input>,
    /// A long-running job for another thread.
    pub job: Option<SnapshotJob<M::Snapshot>>,
}

littleraft_core::impl_debug!(ApplyOutcome<M: RawStateMachine>);

/// A long-running job that only needs a view of the state.
pub enum SnapshotJob<V> {
    /// Save a snapshot to storage.
    Save(SnapshotMeta, FullSnapshot<V>),
    /// Stream a snapshot to a follower.
    Serve(MemberId, io::Result<Source<V>>),
}

littleraft_core::impl_debug!(SnapshotJob<V>);

impl<M: RawStateMachine> Applier<M> {
    /// Creates an applier for `state`. `newest` is the newest snapshot in `snapshots`.
    pub fn new(
        id: ReplicaId,
        state: Replicated<M>,
        config: ApplierConfig,
        reader: Arc<dyn LogReader>,
        snapshots: Arc<dyn SnapshotFiles>,
        newest: Option<SnapshotMeta>,
    ) -> Self {
        let (newest, received) = if state.is_durable() {
            (None, newest.map(|base| base.position.index))
        } else {
            (newest, None)
        };
        let mut applier = Self {
            id,
            durable: 0,
            newest,
            installed: 0,
            newest_bytes: 0,
            last_read_back: 0,
            is_disk_full: false,
            received,
            shared_applied: Arc::new(state.position().index.into()),
            state,
            config,
            reader,
            snapshots,
            since_count: 0,
            since_bytes: 0,
            unsynced_bytes: 0,
            saving: false,
            is_encoding: Arc::default(),
            snapshot_error: None,
            snapshot_requests: Vec::new(),
            until_install: None,
            observer: None,
        };
        applier.measure_newest();
        applier.remove_staged();
        applier
    }

    /// Runs one task and answers its waiters.
    ///
    /// # Errors
    ///
    /// Any error is fatal to the replica, and the applier must not be used again.
    pub fn run(&mut self, work: ApplyWork<M>) -> Result<ApplyOutcome<M>, StopReason> {
        self.run_until(work, &mut || false)
    }

    /// Like [`run`](Self::run), but interrupts a batch after any entry for which `should_yield`
    /// returns `true`. The entries applied so far are committed, their waiters are answered, and
    /// the [rest](ApplyOutcome::rest) of the batch is returned.
    ///
    /// # Errors
    ///
    /// See [`run`](Self::run).
    pub fn run_until(
        &mut self,
        work: ApplyWork<M>,
        should_yield: &mut dyn FnMut() -> bool,
    ) -> Result<ApplyOutcome<M>, StopReason> {
        let mut done = ApplyOutcome {
            applied: None,
            rest: None,
            answer: None,
            job: None,
        };
        match work {
            ApplyWork::Batch(mut batch) if self.until_install.is_some() => {
                covered_by_snapshot(&mut batch.waiters)
            }
            ApplyWork::Batch(mut batch) => {
                done.applied = Some(self.apply_batch(&mut batch, should_yield)?);
                self.limit_disk_usage(&mut done);
                done.rest = self.rest_of(batch).map(ApplyWork::Batch);
            }
            ApplyWork::Install(base) => {
                done.applied = Some(self.install(&base)?);
                let waited = self.until_install.take().unwrap_or_default();
                waited.into_iter().for_each(|read| self.serve(read));
            }
            ApplyWork::Read(task) => match &mut self.until_install {
                Some(waiting) => waiting.push(task),
                None => self.serve(task),
            },
            // A replica that is waiting for a snapshot is no longer the leader, so the query does
            // not need an answer.
            ApplyWork::LeaderQuery(_) if self.until_install.is_some() => {}
            ApplyWork::LeaderQuery(query) => {
                let answer =
                    read_only("handle_query", || self.state.machine.handle_query(&query)).ok();
                done.answer = Some(Input::Answer(query, answer));
            }
            ApplyWork::Source(wanted) => {
                let source = self.source(wanted);
                // These are the only snapshots that a durable state machine takes.
                if self.state.is_durable() {
                    let text = format!(
                        "cannot create a snapshot for {}; see the log",
                        wanted.to.replica
                    );
                    self.snapshot_error = source.is_err().then(|| text.into());
                }
                done.job = Some(SnapshotJob::Serve(wanted.to, source));
            }
            ApplyWork::Snapshot(answer) => {
                self.snapshot_requests
                    .push((self.state.position().index, answer));
                self.limit_disk_usage(&mut done);
            }
            ApplyWork::Saved(saved) => {
                self.saving = false;
                match saved {
                    Ok(base) => (self.newest, self.snapshot_error) = (Some(base), None),
                    Err(cause) => self.reject_snapshots(cause),
                }
                self.measure_newest();
                // Check now whether the next snapshot is already due, because an idle replica would
                // not check again.
                self.limit_disk_usage(&mut done);
            }
            ApplyWork::DiskFull(is_full) => {
                self.is_disk_full = is_full;
                self.limit_disk_usage(&mut done);
            }
            ApplyWork::Export(export) => export(Ok(self)),
        }
        Ok(done)
    }

    /// Runs the tasks that remain at shutdown, until `is_late` returns `true`. It also stops if it
    /// reaches a snapshot that has not been installed yet, because later tasks depend on that
    /// snapshot.
    ///
    /// # Errors
    ///
    /// See [`run`](Self::run).
    pub fn finish(
        &mut self,
        works: impl IntoIterator<Item = ApplyWork<M>>,
        mut is_late: impl FnMut() -> bool,
    ) -> Result<(), StopReason> {
        let works = works.into_iter();
        for work in works.take_while(|work| !matches!(work, ApplyWork::Install(_))) {
            if let ApplyWork::Batch(_) | ApplyWork::Read(_) = work {
                let done = self.run_until(work, &mut is_late)?;
                if done.rest.is_some() || is_late() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the state machine, for reads that need no ordering.
    pub fn machine(&self) -> &M {
        &self.state.machine
    }

    /// Returns a shared handle to the last applied index.
    pub fn shared_applied(&self) -> Arc<AtomicU64> {
        self.shared_applied.clone()
    }

    /// Returns a shared handle to the last index at which this replica's digest matched the digests
    /// of a majority. The index is zero if there has been no match.
    pub fn last_matching_digest(&self) -> Arc<AtomicU64> {
        self.state.last_matching_digest()
    }

    /// Returns the last comparison in which another replica had a different digest.
    pub fn digest_mismatch(&self) -> Option<DigestMismatch> {
        self.state.digest_mismatch()
    }

    /// Returns the position of the last applied entry.
    pub fn applied(&self) -> LogId {
        self.state.position()
    }

    /// Returns the index of the entry that is being applied. After a panic, this is the entry that
    /// caused it.
    pub fn applying(&self) -> Option<u64> {
        self.state.applying
    }

    /// Retries the state machine's I/O errors after `pause`, instead of returning them.
    pub fn retry_with(&mut self, pause: impl Pause + 'static) {
        self.state.retry = Retry(Some(Box::new(pause)));
    }

    /// Returns the reason why the last attempt to take or save a snapshot failed, if it did.
    pub fn snapshot_error(&self) -> Option<&Arc<str>> {
        self.snapshot_error.as_ref()
    }

    /// Reads at least one entry of `first..=last`, starting at `first`.
    fn stored(&self, first: u64, last: u64) -> Result<Vec<LogEntry>, StorageError> {
        let entries = self.reader.entries(first, last, READ_BYTES_MAX)?;
        if entries.is_empty() {
            Err(StorageError::fatal(
                "the log returned no entries for a non-empty range",
            ))
        } else {
            Ok(entries)
        }
    }

    /// Reads applied entries of `first..=last`, starting at `first`. The result may be empty.
    pub fn applied_entries(
        &self,
        first: u64,
        last: u64,
        max_bytes: usize,
    ) -> Result<Vec<LogEntry>, StorageError> {
        // After a snapshot is installed, the log may not have been reset yet, so it may still
        // contain entries that were never committed.
        if first <= self.installed {
            return Err(StorageError::Compacted(
                "a snapshot replaced the entry".into(),
            ));
        }
        match last.min(self.applied().index) {
            last if last < first => Ok(Vec::new()),
            last => self.reader.entries(first, last, max_bytes),
        }
    }

    /// Returns a view of the applied state.
    pub fn snapshot(&self) -> io::Result<FullSnapshot<M::Snapshot>> {
        self.take_view(|| self.state.snapshot())
    }

    fn take_view<T>(&self, view: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        // A durable state machine only opens a view, so a long call means that its disk is stalled.
        self.is_encoding
            .store(!self.state.is_durable(), Ordering::Relaxed);
        let view = read_only("snapshot", view);
        self.is_encoding.store(false, Ordering::Relaxed);
        view?
    }

    fn apply_batch(
        &mut self,
        batch: &mut Batch<M::Response>,
        should_yield: &mut dyn FnMut() -> bool,
    ) -> Result<Applied, StopReason> {
        let waiters = &mut batch.waiters;
        let before = self.since_bytes;
        match batch.apply {
            Apply::Nothing => {}
            Apply::Entries(ref runs) => {
                self.apply_entries(runs, waiters, should_yield)?;
            }
            Apply::Stored { first, last } => {
                let mut next = first;
                while next <= last {
                    let entries = match self.stored(next, last) {
                        Err(StorageError::Compacted(_)) => {
                            self.until_install = Some(Vec::new());
                            covered_by_snapshot(waiters);
                            break;
                        }
                        entries => entries?,
                    };
                    if self.apply_entries(&[entries.into()], waiters, should_yield)? {
                        break;
                    }
                    next = self.applied().index + 1;
                }
            }
        }
        self.remove_staged();
        Ok(Applied {
            index: self.state.position().index,
            bytes: self.since_bytes - before,
            durable: self.durable_if_due()?,
            verified: None,
            free_bytes: self.reader.free_bytes(),
            digest_report: self.state.take_digest_report(),
            is_comparison_due: self.state.is_comparison_due(),
            next_deadline: self.state.next_deadline(),
        })
    }

    /// Returns the part of `batch` that is still to be applied.
    fn rest_of(&self, batch: Batch<M::Response>) -> Option<Batch<M::Response>> {
        let Batch { apply, waiters } = batch;
        let first = self.applied().index + 1;
        let Some(last) = apply
            .last()
            .filter(|last| *last >= first && self.until_install.is_none())
        else {
            assert!(
                waiters.is_empty(),
                "waiters beyond the end of their batch, at {:?}",
                waiters.front()
            );
            return None;
        };
        let apply = entries_in_range(&apply, first..=last);
        Some(Batch { apply, waiters })
    }

    /// Applies consecutive entries, commits them and answers their waiters. Returns whether the
    /// batch was interrupted.
    fn apply_entries(
        &mut self,
        runs: &[Arc<[LogEntry]>],
        waiters: &mut Waiters<M::Response>,
        should_yield: &mut dyn FnMut() -> bool,
    ) -> Result<bool, StopReason> {
        let (mut answers, mut has_yielded) = (Vec::new(), false);
        for entry in runs.iter().flat_map(|run| run.iter()) {
            let ended = self.state.apply(entry)?;
            self.since_count += 1;
            self.since_bytes += entry.bytes();
            if waiters
                .front()
                .is_some_and(|(index, _)| *index == entry.position.index)
            {
                let ended = ended.expect("only proposals should have waiters");
                answers.extend(waiters.pop_front().map(|waiter| (waiter, ended)));
            }
            has_yielded = should_yield();
            if has_yielded {
                break;
            }
        }
        self.state.commit()?;
        self.publish_applied();
        for ((index, waiter), ended) in answers {
            waiter.end(index, ended);
        }
        Ok(has_yielded)
    }

    fn serve(&self, read: Box<dyn ReadTask<M>>) {
        if read.wait().is_awaited() {
            read.run(&self.state.machine, self.state.visible_index());
        }
    }

    fn install(&mut self, base: &SnapshotMeta) -> Result<Applied, StopReason> {
        let open = || self.snapshots.open(base.position);
        self.state.install(base, open)?;
        if self.state.is_durable() {
            self.received = Some(base.position.index)
        } else {
            self.newest = Some(base.clone())
        }
        self.measure_newest();
        self.publish_applied();
        (self.since_count, self.since_bytes) = (0, 0);
        self.durable = base.position.index;
        self.installed = base.position.index;
        Ok(self.progress())
    }

    /// Returns a progress report that is not the result of a batch.
    fn progress(&self) -> Applied {
        Applied {
            index: self.applied().index,
            bytes: 0,
            durable: None,
            verified: None,
            free_bytes: self.reader.free_bytes(),
            digest_report: None,
            is_comparison_due: self.state.is_comparison_due(),
            next_deadline: self.state.next_deadline(),
        }
    }

    /// Returns a snapshot for another replica. A saved snapshot is preferred to a new one, because
    /// it needs no further memory, and its transfer can resume after this replica restarts.
    fn source(&self, wanted: SourceRequest) -> io::Result<Source<M::Snapshot>> {
        let reaches = |at: LogId| at.index >= wanted.index_min;
        let does =
            |base: &&SnapshotMeta| reaches(base.position) && Some(base.position) != wanted.except;
        if let Some(base) = self.newest.as_ref().filter(does) {
            let opened = self.snapshots.open(base.position).map_err(io::Error::other);
            match opened.and_then(|stream| Source::kept(base.clone(), stream)) {
                Ok(source) => return Ok(source),
                Err(error) => {
                    let at = base.position;
                    self.warn(format!("cannot read the snapshot at {at}: {error}"));
                }
            }
        }
        let view = self.take_view(|| self.state.snapshot_for(wanted.to.replica))?;
        Ok(Source::made(self.state.base(), wanted.number, view))
    }

    fn warn(&self, text: String) {
        if let Some(observer) = &self.observer {
            observer.warn(text);
        }
    }

    fn publish_applied(&self) {
        let index = self.state.position().index;
        self.shared_applied.store(index, Ordering::Release);
    }

    fn durable_if_due(&mut self) -> Result<Option<u64>, StopReason> {
        let due = self.since_count >= DURABLE_EVERY_COUNT.min(self.config.snapshot_entries)
            || self.since_bytes >= DURABLE_EVERY_BYTES.min(self.config.snapshot_bytes.1);
        if !self.state.is_durable() || !due {
            return Ok(None);
        }
        self.unsynced_bytes += self.since_bytes;
        (self.since_count, self.since_bytes) = (0, 0);
        let (entries, bytes) = self.poll_durable();
        if entries >= self.config.snapshot_entries.min(UNSYNCED_MAX.0)
            || bytes >= self.config.snapshot_bytes.1.min(UNSYNCED_MAX.1)
            || bytes as u64 > self.reader.free_bytes().unwrap_or(u64::MAX) / 2
        {
            self.sync()?;
        }
        self.remove_received(self.durable);
        Ok(Some(self.durable))
    }

    /// Reads the durable index, and returns the number of entries and bytes that are not durable.
    fn poll_durable(&mut self) -> (u64, usize) {
        let durable = M::Kind::last_persisted(&self.state.machine).map_or(0, |(at, _)| at.index);
        if std::mem::replace(&mut self.durable, durable) < durable {
            self.unsynced_bytes = 0;
            self.snapshot_error.take_if(|error| **error == *NOT_SYNCED);
        }
        (
            self.applied().index.saturating_sub(durable),
            self.unsynced_bytes,
        )
    }

    fn sync(&mut self) -> Result<(), StopReason> {
        self.state.sync()?;
        let (entries, bytes) = self.poll_durable();
        if (entries >= UNSYNCED_MAX.0 || bytes >= UNSYNCED_MAX.1) && self.snapshot_error.is_none() {
            self.warn(NOT_SYNCED.into());
            self.snapshot_error = Some(NOT_SYNCED.into());
        }
        Ok(())
    }

    /// Removes a received snapshot that only refers to staged data. Once the staged data has become
    /// the live state, the snapshot is no longer a usable copy of the state.
    fn remove_staged(&mut self) {
        if self.received.is_none() {
            return;
        }
        let machine = &self.state.machine;
        if let Some((durable, _)) =
            M::Kind::stager(machine).and_then(|_| M::Kind::last_persisted(machine))
        {
            self.remove_received(durable.index);
        }
    }

    /// Removes the received snapshot if the state machine has persisted it.
    ///
    /// Call this only at startup or after applying a batch, because only then is the durable log
    /// known to cover the snapshot. At other times, the state may be ahead of the log, and a
    /// replica can only restart from such a state if the snapshot still exists.
    fn remove_received(&mut self, durable: u64) {
        if self.received.take_if(|at| *at <= durable).is_some()
            && let Err(error) = self.snapshots.remove_up_to(durable)
        {
            self.warn(format!(
                "cannot remove an obsolete received snapshot: {error}"
            ));
        }
    }
}

/// Returns the entries of `apply` whose index is in `range`.
pub(crate) fn entries_in_range(apply: &Apply, range: RangeInclusive<u64>) -> Apply {
    match apply {
        Apply::Nothing => Apply::Nothing,
        Apply::Entries(runs) => {
            let entries = runs.iter().flat_map(|run| run.iter());
            let part = entries.filter(|entry| range.contains(&entry.position.index));
            Apply::Entries(vec![part.cloned().collect()])
        }
        Apply::Stored { first, last } => Apply::Stored {
            first: *first.max(range.start()),
            last: *last.min(range.end()),
        },
    }
}

/// Fails the waiters of entries that a snapshot has replaced.
fn covered_by_snapshot<R>(waiters: &mut Waiters<R>) {
    for (_, waiter) in waiters.drain(..) {
        waiter.fail(ProposeError::Unknown(UnknownCause::Snapshot));
    }
}
