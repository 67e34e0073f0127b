//! Applies committed entries to the state machine: in order, in batches, off the path that answers heartbeats.

use crate::raw::Kind;
use std::collections::VecDeque;
use std::io::{self, SeekFrom};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use little_raft_core::{Apply, Base, Entry as LogEntry, Position, Question, ReplicaId};

use crate::entry_id::EntryId;
use crate::error::{ProposeError, ReadError, StopReason, StorageError, UnknownCause};
use crate::event::Observer;
use crate::machine::digests::DigestReport;
use crate::machine::replicated::Replicated;
use crate::machine::retry::{Pause, Retry};
use crate::machine::versions::Versions;
use crate::pending::Answer;
use crate::raw::RawStateMachine;
use crate::snapshots::pieces::{FullSnapshot, unless_panicking};
use crate::snapshots::source::Source;
use crate::storage::{LogReader, SnapshotFiles};
use crate::waiting::outcome::Waiter;
use crate::waiting::reads::ReadTask;

/// How many bytes of entries are read back from storage at once.
const READ_BYTES_MAX: usize = 1 << 20;
/// Some state machines store their state themselves. After so many entries or bytes they are asked which index is stored,
/// or earlier if snapshots are configured to be more frequent.
const DURABLE_EVERY_COUNT: u64 = 1_000;
const DURABLE_EVERY_BYTES: usize = 4 << 20;

/// Owns the state machine. Nothing else changes it.
pub struct Applier<M: RawStateMachine> {
    state: Replicated<M>,
    config: ApplierConfig,
    reader: Arc<dyn LogReader>,
    snapshots: Arc<dyn SnapshotFiles>,
    /// The last applied index, for other threads. It rises before those who waited for the entry are answered.
    shown: Arc<AtomicU64>,
    /// Entries and bytes applied since the last snapshot was taken, or the state machine was asked how far it is stored.
    since_count: u64,
    since_bytes: usize,
    saving: bool,
    /// The users who asked for a snapshot, each with the index that it must reach.
    asked: Vec<(u64, Answer<u64, ReadError>)>,
    /// The newest saved snapshot. There is none if the state machine stores its state itself.
    newest: Option<Base>,
    /// How many bytes of entries make the next snapshot due.
    due_bytes: usize,
    /// The snapshot that was installed last, if the state machine stores its state itself. It is removed once the machine has
    /// stored its index.
    received: Option<u64>,
    /// The index at which the last snapshot was taken, or up to which a durable machine had stored its state. The log can be cut
    /// behind a skipped entry once this has reached it.
    covered: u64,
    /// The index of the last snapshot that was installed since startup, or zero.
    installed: u64,
    /// The reads that wait for a snapshot. Set while the next entries are no longer in the log, because a snapshot that
    /// takes their place is about to be installed.
    until_install: Option<Vec<Box<dyn ReadTask<M>>>>,
    /// The versions that the engine last received.
    reported_versions: Versions,
    /// Hears what fails.
    pub observer: Option<Observer>,
}

/// When snapshots are taken, and how many sessions are kept.
#[derive(Clone, Copy, Debug)]
pub struct ApplierConfig {
    /// After so many entries, whatever their size.
    pub snapshot_entries: u64,
    /// Or when the entries since the last one are larger than that one. These are the least and the greatest size for that, in
    /// bytes. So a large state is not written again for a few commands.
    pub snapshot_bytes: (usize, usize),
    /// Of more sessions than this, the one used least recently is forgotten. The same on every replica.
    pub sessions_max: usize,
}

impl Default for ApplierConfig {
    fn default() -> Self {
        Self {
            snapshot_entries: u64::MAX,
            snapshot_bytes: (16 << 20, 1 << 30),
            sessions_max: 4_096,
        }
    }
}

/// A piece of work for the applier, which does them in order.
pub enum ApplyWork<M: RawStateMachine> {
    /// Apply entries.
    Batch(Batch<M::Response>),
    /// Replace the state by the snapshot at this base.
    Install(Base),
    /// Serve a read of the state as it is now.
    Read(Box<dyn ReadTask<M>>),
    /// Answer a question to this leader.
    Question(Question),
    /// Find a snapshot for a follower, or make one.
    Source(SourceWanted),
    /// Find a snapshot for a member that fetches it before its start. Dropping the sender says that there is none.
    Fetch(SourceWanted, mpsc::Sender<Source<M::Snapshot>>),
    /// A user wants a snapshot of all that is applied.
    Snapshot(Answer<u64, ReadError>),
    /// A snapshot was saved, or could not be: the next may be taken.
    Saved(Result<Base, Arc<str>>),
    /// A user wants entries, or a view of the state.
    Export(Export<M>),
}

/// Takes entries or a view from the applier, and answers its user.
pub type Export<M> = Box<dyn FnOnce(&Applier<M>) + Send>;

/// Waiting users, each with the index of its entry, in rising order.
pub type Waiting<R> = VecDeque<(u64, Waiter<R>)>;

/// Entries to apply, and the users who wait for them.
pub struct Batch<R> {
    /// The entries.
    pub apply: Apply,
    /// The users who wait for them.
    pub waiters: Waiting<R>,
}

/// The result of a batch or of an installed snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct Applied {
    /// All up to here is applied.
    pub index: u64,
    /// How many bytes of entries that were.
    pub bytes: usize,
    /// The last index that survives a crash, if a state machine that stores itself was asked.
    pub durable: Option<u64>,
    /// The free space where the log is, in bytes, if that is known.
    pub free_bytes: Option<u64>,
    /// A digest of the state that the others are to be told.
    pub digest_report: Option<DigestReport>,
    /// Whether the replicas have anything to compare.
    pub is_comparison_due: bool,
    /// When the state machine wants to be woken, in the group's time.
    pub wake_at: Option<u64>,
    /// The index of the last entry that was skipped, or zero.
    pub skipped: u64,
}

/// A snapshot that a follower needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceWanted {
    /// The follower.
    pub to: ReplicaId,
    /// Identifies the snapshot if it is made for this.
    pub number: u64,
    /// An earlier one is of no use.
    pub index_min: u64,
    /// This one did not do.
    pub except: Option<Position>,
}

/// The results of a piece of work.
pub struct Done<M: RawStateMachine> {
    /// For the engine.
    pub applied: Option<Applied>,
    /// The remainder of an interrupted batch, which must run before any other work.
    pub rest: Option<ApplyWork<M>>,
    /// The versions, if they have changed. The engine must receive them before `applied`.
    pub versions: Option<Versions>,
    /// To be done elsewhere: it takes long.
    pub job: Option<Job<M::Snapshot>>,
    /// The follower for which no snapshot could be made.
    pub source_failed: Option<ReplicaId>,
    /// A question, and the state machine's answer.
    pub answered: Option<(Question, Bytes)>,
}

/// Something that takes long, and needs only a view of the state.
pub enum Job<V> {
    /// Write a snapshot of the state at this base to storage.
    Save(Base, FullSnapshot<V>),
    /// Stream a snapshot to a follower.
    Serve(ReplicaId, Source<V>),
}

impl<M: RawStateMachine> Applier<M> {
    /// The applier of this state. `newest` is the newest snapshot among `snapshots`.
    pub fn new(
        state: Replicated<M>,
        config: ApplierConfig,
        reader: Arc<dyn LogReader>,
        snapshots: Arc<dyn SnapshotFiles>,
        newest: Option<Base>,
    ) -> Self {
        let (newest, received) = match state.is_durable() {
            true => (None, newest.map(|base| base.position.index)),
            false => (newest, None),
        };
        let mut applier = Self {
            covered: newest.as_ref().map_or(0, |base| base.position.index),
            newest,
            installed: 0,
            due_bytes: 0,
            reported_versions: state.versions().clone(),
            received,
            shown: Arc::new(state.position().index.into()),
            state,
            config,
            reader,
            snapshots,
            since_count: 0,
            since_bytes: 0,
            saving: false,
            asked: Vec::new(),
            until_install: None,
            observer: None,
        };
        applier.plan_next();
        applier.remove_staged();
        applier
    }

    /// Does one piece of work, and answers who waited for it.
    ///
    /// # Errors
    /// An error is the end of the replica: the applier must not be used again.
    pub fn run(&mut self, work: ApplyWork<M>) -> Result<Done<M>, StopReason> {
        self.run_until(work, &mut || false)
    }

    /// Like [`run`](Self::run), but interrupts a batch after any entry for which `should_yield`
    /// returns `true`. The applied part is committed and answered, and the [rest](Done::rest) is
    /// returned.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub fn run_until(
        &mut self,
        work: ApplyWork<M>,
        should_yield: &mut dyn FnMut() -> bool,
    ) -> Result<Done<M>, StopReason> {
        let mut done = Done {
            applied: None,
            rest: None,
            versions: None,
            job: None,
            source_failed: None,
            answered: None,
        };
        match work {
            ApplyWork::Batch(mut batch) if self.until_install.is_some() => {
                covered_by_snapshot(&mut batch.waiters)
            }
            ApplyWork::Batch(mut batch) => {
                done.applied = Some(self.apply_batch(&mut batch, should_yield)?);
                done.job = self.snapshot_if_due();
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
            // A leader has applied all that the question needs. If it lost its term meanwhile, nobody needs the answer.
            ApplyWork::Question(_) if self.until_install.is_some() => {}
            ApplyWork::Question(question) => {
                let answer = self.state.machine.answer(&question);
                done.answered = Some((question, answer));
            }
            ApplyWork::Source(wanted) => match self.source(wanted) {
                Some(source) => done.job = Some(Job::Serve(wanted.to, source)),
                None => done.source_failed = Some(wanted.to),
            },
            ApplyWork::Fetch(wanted, found) => {
                if let Some(source) = self.source(wanted) {
                    // The member may have given up.
                    drop(found.send(source));
                }
            }
            ApplyWork::Snapshot(answer) => {
                self.asked.push((self.state.position().index, answer));
                done.job = self.snapshot_if_due();
            }
            ApplyWork::Saved(saved) => {
                self.saving = false;
                match saved {
                    Ok(base) => self.newest = Some(base),
                    Err(cause) => self.refuse_snapshots(cause),
                }
                self.plan_next();
                // The next may have been due for long: nothing else asks, if nothing more is applied.
                done.job = self.snapshot_if_due();
            }
            ApplyWork::Export(export) => export(self),
        }
        if self.reported_versions != *self.versions() {
            self.reported_versions = self.versions().clone();
            done.versions = Some(self.versions().clone());
        }
        Ok(done)
    }

    /// Applies and answers the work that is left when the replica stops, until `is_late` returns
    /// `true`. It also ends at a snapshot that is not installed yet, because later work needs it.
    ///
    /// # Errors
    /// As [`run`](Self::run).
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

    /// The machine, for reads that need no order.
    pub fn machine(&self) -> &M {
        &self.state.machine
    }

    /// The last applied index, kept up to date.
    pub fn shown(&self) -> Arc<AtomicU64> {
        self.shown.clone()
    }

    /// The last index at which a majority had the same digest as this replica, kept up to date. Zero means none.
    pub fn last_matching_digest(&self) -> Arc<AtomicU64> {
        self.state.last_matching_digest()
    }

    /// The cluster version, and the progress of an upgrade.
    pub fn versions(&self) -> &Versions {
        self.state.versions()
    }

    /// The position of the last applied entry.
    pub fn applied(&self) -> Position {
        self.state.position()
    }

    /// The entry whose commands the state machine is applying. After a panic, it is the one that has failed.
    pub fn applying(&self) -> Option<EntryId> {
        self.state.applying
    }

    /// Retries the state machine's I/O errors after `pause`, instead of returning them.
    pub fn retry_with(&mut self, pause: impl Pause + 'static) {
        self.state.retry = Retry(Some(Box::new(pause)));
    }

    /// Skips this entry when it comes.
    pub fn skip(&mut self, entry: EntryId) {
        self.state.to_skip.push(entry);
    }

    /// Applies nothing until a snapshot is installed.
    pub fn await_install(&mut self) {
        self.until_install = Some(Vec::new());
    }

    /// Reads entries from `first` on, at least one, and none behind `last`.
    pub fn stored(&self, first: u64, last: u64) -> Result<Vec<LogEntry>, StorageError> {
        let entries = self.reader.entries(first, last, READ_BYTES_MAX)?;
        match entries.is_empty() {
            true => Err(StorageError::fatal(
                "the log gave no entries where there must be some",
            )),
            false => Ok(entries),
        }
    }

    /// Reads applied entries from `first` on, and none behind `last`. There may be none.
    pub fn applied_entries(
        &self,
        first: u64,
        last: u64,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, StorageError> {
        // A skipped entry is about to leave the log. Whoever applied it would fail.
        if first <= self.state.last_skipped() {
            return Err(StorageError::Compacted("an entry was skipped".into()));
        }
        // The log may not have been reset yet, and still hold entries that never committed.
        if first <= self.installed {
            return Err(StorageError::Compacted(
                "a snapshot replaced the entry".into(),
            ));
        }
        match last.min(self.applied().index) {
            last if last < first => Ok(Vec::new()),
            last => self.reader.entries(first, last, bytes_max),
        }
    }

    /// Returns whether the entry at `index` is a session command that is known to be rejected.
    pub fn has_rejected(&self, index: u64) -> bool {
        self.state.rejected.contains(&index)
    }

    /// Returns a view of all that is applied.
    pub fn snapshot(&self) -> io::Result<FullSnapshot<M::Snapshot>> {
        unless_panicking(|| self.state.snapshot())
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
                            self.await_install();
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
            durable: self.durable_if_due(),
            free_bytes: self.reader.free_bytes(),
            digest_report: self.state.take_digest_report(),
            is_comparison_due: self.state.is_comparison_due(),
            wake_at: self.state.wake_at(),
            skipped: self.state.last_skipped(),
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
        let apply = part_of(&apply, first..=last);
        Some(Batch { apply, waiters })
    }

    /// Applies consecutive entries, commits them and answers their waiters. Returns whether it
    /// yielded.
    fn apply_entries(
        &mut self,
        runs: &[Arc<[LogEntry]>],
        waiters: &mut Waiting<M::Response>,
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
                let ended = ended.expect("users wait only for commands");
                answers.extend(waiters.pop_front().map(|waiter| (waiter, ended)));
            }
            has_yielded = should_yield();
            if has_yielded {
                break;
            }
        }
        self.state.commit()?;
        self.show();
        for ((index, waiter), ended) in answers {
            waiter.end(index, ended);
        }
        Ok(has_yielded)
    }

    fn serve(&self, read: Box<dyn ReadTask<M>>) {
        read.run(&self.state.machine, self.state.position().index);
    }

    fn install(&mut self, base: &Base) -> Result<Applied, StopReason> {
        let open = || self.snapshots.open(base.position);
        self.state.install(base, open)?;
        match self.state.is_durable() {
            true => self.received = Some(base.position.index),
            false => self.newest = Some(base.clone()),
        }
        self.plan_next();
        self.show();
        (self.since_count, self.since_bytes) = (0, 0);
        self.covered = base.position.index;
        self.installed = base.position.index;
        Ok(Applied {
            index: base.position.index,
            bytes: 0,
            durable: None,
            free_bytes: self.reader.free_bytes(),
            digest_report: None,
            is_comparison_due: self.state.is_comparison_due(),
            wake_at: self.state.wake_at(),
            skipped: self.state.last_skipped(),
        })
    }

    /// Returns a snapshot for another replica, or warns that there is none. Prefers a saved snapshot: other replicas have the same
    /// bytes, and can continue a broken transfer.
    pub fn source(&self, wanted: SourceWanted) -> Option<Source<M::Snapshot>> {
        let reaches = |at: Position| at.index >= wanted.index_min;
        let does = |base: &&Base| reaches(base.position) && Some(base.position) != wanted.except;
        if let Some(base) = self.newest.as_ref().filter(does) {
            let opened = self.snapshots.open(base.position).map_err(io::Error::other);
            match opened.and_then(|stream| Source::kept(base.clone(), stream)) {
                Ok(source) => return Some(source),
                Err(error) => {
                    let at = base.position;
                    self.warn(format!(
                        "the snapshot of the state at {at} can't be read: {error}"
                    ));
                }
            }
        }
        let to = wanted.to;
        let warn = |error: &io::Error| {
            self.warn(format!("no snapshot could be made for {to}: {error}"));
        };
        let view = unless_panicking(|| self.state.snapshot_for(to))
            .inspect_err(warn)
            .ok()?;
        Some(Source::made(self.state.base(), wanted.number, view))
    }

    fn warn(&self, text: String) {
        if let Some(observer) = &self.observer {
            observer.warn(text);
        }
    }

    fn show(&self) {
        let index = self.state.position().index;
        self.shown.store(index, Ordering::Release);
    }

    fn durable_if_due(&mut self) -> Option<u64> {
        let due = self.since_count >= DURABLE_EVERY_COUNT.min(self.config.snapshot_entries)
            || self.since_bytes >= DURABLE_EVERY_BYTES.min(self.config.snapshot_bytes.1)
            || self.covered < self.state.last_skipped();
        if !self.state.is_durable() || !due {
            return None;
        }
        (self.since_count, self.since_bytes) = (0, 0);
        let durable = M::Kind::durable(&self.state.machine)?.0.index;
        self.covered = durable;
        self.remove_received(durable);
        Some(durable)
    }

    /// The snapshot of staged data has only its name. Once that data is the machine's state, nobody must take the snapshot for a copy.
    fn remove_staged(&mut self) {
        if self.received.is_none() {
            return;
        }
        let machine = &self.state.machine;
        if let Some((durable, _)) = M::Kind::stager(machine).and_then(|_| M::Kind::durable(machine))
        {
            self.remove_received(durable.index);
        }
    }

    /// Removes the received snapshot if the state machine has persisted it.
    ///
    /// Call this only at startup or after a batch, which both prove that the durable log covers
    /// the snapshot. Until then, a restart needs it to explain why the state is ahead of the log.
    fn remove_received(&mut self, durable: u64) {
        if self.received.take_if(|at| *at <= durable).is_some() {
            if let Err(error) = self.snapshots.remove_to(durable) {
                self.warn(format!(
                    "a received snapshot is of no more use, and can't be removed: {error}"
                ));
            }
        }
    }

    /// Decides from the size of the newest snapshot when the next is due.
    fn plan_next(&mut self) {
        let newest = self.newest.as_ref();
        let stream = newest.and_then(|base| self.snapshots.open(base.position).ok());
        let length = stream.and_then(|mut stream| stream.seek(SeekFrom::End(0)).ok());
        let length = usize::try_from(length.unwrap_or(0)).unwrap_or(usize::MAX);
        let (least, greatest) = self.config.snapshot_bytes;
        self.due_bytes = length.max(least).min(greatest);
    }

    fn snapshot_if_due(&mut self) -> Option<Job<M::Snapshot>> {
        self.answer_asked();
        let due = self.since_count >= self.config.snapshot_entries
            || self.since_bytes >= self.due_bytes
            || self.covered < self.state.last_skipped()
            || !self.asked.is_empty();
        if self.state.is_durable() || self.saving || !due {
            return None;
        }
        (self.since_count, self.since_bytes) = (0, 0);
        self.covered = self.state.position().index;
        match unless_panicking(|| self.state.snapshot()) {
            Ok(snapshot) => {
                self.saving = true;
                Some(Job::Save(self.state.base(), snapshot))
            }
            Err(error) => {
                let at = self.state.position();
                self.warn(format!(
                    "no snapshot of the state at {at} could be taken; the log grows on: {error}"
                ));
                self.refuse_snapshots(error.to_string().into());
                None
            }
        }
    }
}

impl<M: RawStateMachine> Applier<M> {
    /// Answers the users whose snapshot is there.
    fn answer_asked(&mut self) {
        let saved = self.newest.as_ref().map_or(0, |base| base.position.index);
        let asked = std::mem::take(&mut self.asked).into_iter();
        let (ready, open): (Vec<_>, _) = asked.partition(|(index, _)| *index <= saved);
        self.asked = open;
        ready
            .into_iter()
            .for_each(|(_, answer)| answer.send(Ok(saved)));
    }

    fn refuse_snapshots(&mut self, cause: Arc<str>) {
        let asked = std::mem::take(&mut self.asked).into_iter();
        asked.for_each(|(_, answer)| answer.send(Err(ReadError::Snapshot(cause.clone()))));
    }
}

/// Returns the entries of `apply` whose index is in `range`.
pub(crate) fn part_of(apply: &Apply, range: RangeInclusive<u64>) -> Apply {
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

/// Ends the waits for entries that a snapshot takes the place of.
fn covered_by_snapshot<R>(waiters: &mut Waiting<R>) {
    for (_, waiter) in waiters.drain(..) {
        waiter.fail(ProposeError::Unknown(UnknownCause::Snapshot));
    }
}
