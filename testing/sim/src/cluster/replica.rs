//! A simulated replica, made of the real node, log writer, file reader and applier. In production
//! these components run on separate threads. Here the simulator schedules them, one work item at a
//! time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::{io, mem};

use bytes::Bytes;
use littleraft::error::{StopReason, StorageError};
use littleraft::internal::{Node, WalStorage};
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft::status::{Campaign, Event, RaftEvent, State};
use littleraft::transport::Message;
use littleraft_core::message::SnapshotOutcome;
use littleraft_core::{Codec, Entry, Input, MemberId, Now, Raft, SnapshotMeta, Write};
use littleraft_engine::join::Mode;
use littleraft_engine::storage::{SnapshotFiles, Storage, save};
use littleraft_engine::{
    Applier, ApplierConfig, ApplyWork, ChunkReader, Corruption, Engine, EngineConfig, EngineInput,
    FileWork, FileWorker, FullSnapshot, LogWork, LogWriter, ReadTask, SnapshotJob, SnapshotLabel,
    SnapshotRead, Source, StoredChunk, Workers,
};
use littleraft_wal::Options;

use super::checks::{Durable, RecordingStorage};
use super::disk::{Failure, LOG_DIR, SimDisk};
use super::fault::Fault;
use super::leader_tasks::RunningTasks;
use super::probe::RetryInjected;
use super::progress::Progress;
use crate::random::Random;

/// A separately scheduled component of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Core,
    Log,
    Store,
    Applier,
    Saver,
    Sender,
}

/// The settings of a replica.
#[derive(Clone, Debug)]
pub(super) struct Setup {
    pub(super) mode: Mode,
    /// Whether the application calls `initialize` at every start.
    pub(super) initializes: bool,
    /// The replicas through which it joins.
    pub(super) join_at: Vec<u64>,
    pub(super) is_witness: bool,
    /// Whether self-healing is enabled. If not, the operator replaces a corrupt replica.
    pub(super) heals: bool,
    pub(super) engine: EngineConfig,
    pub(super) applier: ApplierConfig,
    pub(super) segment_bytes: u64,
    pub(super) tail_bytes: usize,
    pub(super) chunk_bytes: usize,
    /// The number of commits between two writes of the state machine's state to disk. Zero means
    /// that the state is kept only in memory.
    pub(super) stored_every: u64,
    /// Whether a durable state machine also writes each command, and reports its `applied_index`.
    pub(super) stores_commands: bool,
    /// Whether the state machine cannot keep up with the clients while its disk is slow.
    pub(super) has_slow_machine: bool,
    /// Whether a durable state machine stages incoming snapshots.
    pub(super) stages: bool,
    /// The maximum delay before each snapshot chunk, which limits the transfer rate.
    pub(super) piece_pause_max: u64,
}

impl Setup {
    /// Returns the replica's storage on this disk. All writes are recorded in `durable`.
    pub(super) fn storage(&self, disk: &SimDisk, durable: &Durable) -> Box<dyn Storage> {
        let options = Options {
            segment_bytes: self.segment_bytes,
            tail_bytes: self.tail_bytes,
            leaves_room: false,
        };
        let storage = WalStorage::on(Arc::new(disk.clone()), LOG_DIR, options);
        Box::new(RecordingStorage {
            storage: storage.without_threads(),
            durable: durable.clone(),
        })
    }
}

pub(super) struct Replica<M: RawStateMachine> {
    pub(super) node: Node<M>,
    log: LogWriter,
    files: FileWorker,
    applier: Applier<M>,
    snapshots: Arc<dyn SnapshotFiles>,
    chunk_bytes: usize,
    /// Whether the state machine is currently slow, so that most batches are interrupted.
    pub(super) is_machine_slow: bool,
    /// The startup time, on the replica's monotonic clock.
    started_at: u64,
    inbox: VecDeque<EngineInput<M>>,
    /// Whether a deadline has passed.
    is_woken: bool,
    writes: Vec<LogWork>,
    to_files: VecDeque<FileWork>,
    /// Entries read from the log but not yet delivered to the core. The log may change in the
    /// meantime.
    fetched: Option<Read>,
    /// The log reads that finished after this replica lost leadership, by follower. Each result is
    /// held back until the same entries are requested again.
    late_reads: BTreeMap<MemberId, Read>,
    /// Whether all reads are held back in `late_reads`.
    delays_reads: bool,
    to_apply: VecDeque<ApplyWork<M>>,
    saving: Option<(SnapshotMeta, FullSnapshot<M::Snapshot>)>,
    /// The snapshots being sent to followers.
    readers: Vec<(MemberId, Reader)>,
    /// The sender of the latest snapshot chunk.
    received_from: Option<MemberId>,
    is_full: bool,
    /// The number of snapshot installations started.
    pub(super) installs: u64,
    /// The applied index that was last reported to the engine.
    reported: Option<u64>,
    /// The background tasks that the replica runs as leader.
    pub(super) on_duty: Option<RunningTasks<M>>,
}

/// A snapshot being sent to a follower.
struct Reader {
    label: SnapshotLabel,
    stream: Bytes,
    /// The offsets of the chunks that the engine has requested.
    wanted: Receiver<u64>,
    next: Option<u64>,
}

impl Reader {
    /// Takes the next offset. Returns `false` once the engine has canceled the transfer.
    fn is_needed(&mut self) -> bool {
        match self.wanted.try_recv() {
            Ok(offset) => self.next = Some(offset),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return false,
        }
        true
    }
}

/// Entries that were read for a follower.
struct Read {
    to: MemberId,
    first: u64,
    /// The term in which the read started.
    term: u64,
    entries: Vec<Entry>,
}

/// The output of one work item.
#[derive(Default)]
pub(super) struct StepOutput {
    pub(super) messages: Vec<Message>,
    /// Whether the member file must be written.
    pub(super) record_members: bool,
    pub(super) write: Option<Write>,
    /// The reason for stopping, if the replica stops.
    pub(super) stop: Option<StopReason>,
    /// A coverage point.
    pub(super) reached: Option<&'static str>,
    /// Whether the replica started to receive a snapshot.
    pub(super) begins_snapshot: bool,
    /// The leader that the replica campaigned against. It is set only if the replica started a
    /// campaign even though it had been in contact with that leader within the last election
    /// timeout.
    pub(super) deserted: Option<ReplicaId>,
    /// A second coverage point.
    pub(super) noted: Option<&'static str>,
}

impl<M: RawStateMachine> Replica<M> {
    /// Takes over a node whose engine has started.
    pub(super) fn new(node: Node<M>, mut workers: Workers<M>, setup: &Setup, now: Now) -> Self {
        workers.applier.retry_with(RetryInjected);
        Self {
            node,
            log: workers.log,
            files: workers.files,
            applier: workers.applier,
            snapshots: workers.snapshots,
            chunk_bytes: setup.chunk_bytes,
            is_machine_slow: false,
            started_at: now.monotonic,
            inbox: VecDeque::new(),
            is_woken: false,
            writes: Vec::new(),
            to_files: VecDeque::new(),
            fetched: None,
            late_reads: BTreeMap::new(),
            delays_reads: false,
            to_apply: VecDeque::new(),
            saving: None,
            readers: Vec::new(),
            received_from: None,
            is_full: false,
            installs: 0,
            reported: None,
            on_duty: None,
        }
    }

    pub(super) fn engine(&self) -> &Engine<M> {
        self.node.engine().expect("engine should be running")
    }

    pub(super) fn raft(&self) -> &Raft {
        self.engine().raft()
    }

    pub(super) fn progress(&self) -> Progress {
        Progress::of(self.raft(), self.started_at)
    }

    pub(super) fn wake(&mut self) {
        self.is_woken = true;
    }

    pub(super) fn give(&mut self, input: EngineInput<M>) {
        self.inbox.push_back(input);
    }

    pub(super) fn applied(&self) -> u64 {
        self.applier.applied().index
    }

    pub(super) fn machine(&self) -> &M {
        self.applier.machine()
    }

    /// Reads the local state, as the library does.
    pub(super) fn read_stale(&mut self, task: Box<dyn ReadTask<M>>) {
        self.to_apply.push_back(ApplyWork::Read(task));
    }

    pub(super) fn has_work(&self, part: Part) -> bool {
        match part {
            Part::Core => self.is_woken || !self.inbox.is_empty(),
            Part::Log => !self.writes.is_empty() || self.is_full,
            Part::Store => self.is_reading() || !self.to_files.is_empty(),
            Part::Applier => !self.to_apply.is_empty(),
            Part::Saver => self.saving.is_some(),
            Part::Sender => self.readers.iter().any(|(_, reader)| reader.next.is_some()),
        }
    }

    /// Starts or stops delaying log reads. When delaying stops, any delayed read is completed if
    /// the core is still waiting for its result.
    pub(super) fn delay_reads(&mut self, are_delayed: bool) {
        self.delays_reads = are_delayed;
        let term = self.raft().term();
        for (to, read) in mem::take(&mut self.late_reads) {
            if read.term == term && !are_delayed {
                self.give(EngineInput::Raft(Input::Fetched(to, read.entries)));
            } else {
                self.late_reads.insert(to, read);
            }
        }
    }

    /// Returns whether a log read is in progress.
    pub(super) fn is_reading(&self) -> bool {
        self.fetched.is_some()
    }

    /// Runs the next work item of one component. The replica must stop after an error.
    pub(super) fn run(
        &mut self,
        part: Part,
        now: Now,
        random: &mut Random,
    ) -> Result<StepOutput, StopReason> {
        match part {
            Part::Core => return Ok(self.run_core(now)),
            Part::Log => return Ok(self.run_log(random)?),
            Part::Store => {
                if let Some(fetched) = self.fetched.take() {
                    return Ok(self.end_read(fetched));
                }
                if let Some(work) = self.to_files.pop_front() {
                    return Ok(self.run_store(work));
                }
            }
            Part::Applier => return self.run_applier(random),
            Part::Saver => self.run_saver(),
            Part::Sender => self.read_pieces(),
        }
        Ok(StepOutput::default())
    }

    fn run_core(&mut self, now: Now) -> StepOutput {
        let election_before = self.raft().config().timing.election;
        let engine = self.node.engine_mut().expect("engine should be running");
        let mut outputs = engine.step(now, mem::take(&mut self.inbox));
        self.is_woken = false;
        let mut output = StepOutput {
            messages: outputs.messages.drain(..).map(|it| *it).collect(),
            write: outputs.write.as_ref().map(|work| work.write.clone()),
            ..StepOutput::default()
        };
        let election = self.raft().config().timing.election.min(election_before);
        output.deserted = outputs.events.iter().find_map(|event| match event {
            Event::Raft(RaftEvent::ElectionStarted(Campaign::Silence(leader, time)))
                if *time < election =>
            {
                *leader
            }
            _ => None,
        });
        output.reached = self.end_late_reads(&outputs.files);
        self.writes.extend(outputs.write.take());
        let installs = outputs
            .apply
            .iter()
            .filter(|work| matches!(work, ApplyWork::Install(_)));
        self.installs += installs.count() as u64;
        let is_split = |pair: &[_]| matches!(pair, [ApplyWork::Read(_), ApplyWork::Batch(_)]);
        if outputs.apply.windows(2).any(is_split) {
            output.noted = Some("slow batch split for a read");
        }
        self.to_files.extend(outputs.files.drain(..));
        self.to_apply.extend(outputs.apply.drain(..));
        self.node.status().update(self.engine(), &outputs.events);
        outputs.ended.wake_all();
        (output.stop, output.record_members) = (outputs.stop, outputs.record_members);
        self.readers.retain_mut(|(_, reader)| reader.is_needed());
        output
    }

    /// Reads the snapshot chunks that the engine has requested.
    fn read_pieces(&mut self) {
        for (to, reader) in &mut self.readers {
            let Some(offset) = reader.next.take() else {
                continue;
            };
            let begin = (offset as usize).min(reader.stream.len());
            let end = (begin + self.chunk_bytes).min(reader.stream.len());
            let (data, done) = (reader.stream.slice(begin..end), end == reader.stream.len());
            let chunk = reader.label.chunk(offset, data, done);
            let reading = SnapshotRead::Chunk(chunk.into());
            self.inbox
                .push_back(EngineInput::SnapshotRead(*to, reading));
        }
    }

    /// Completes a log read. The log may have changed since the read started.
    fn end_read(&mut self, read: Read) -> StepOutput {
        let mut output = StepOutput::default();
        let raft = self.raft();
        if raft.term() > read.term || self.delays_reads {
            self.late_reads.insert(read.to, read);
            return output;
        }
        let is_in_log =
            |entry: &Entry| raft.term_at(entry.position.index) == Some(entry.position.term);
        if raft.state() == State::Leader && !read.entries.iter().all(is_in_log) {
            output.noted = Some("fetched entries no longer in the log");
        }
        self.give(EngineInput::Raft(Input::Fetched(read.to, read.entries)));
        output
    }

    /// Completes each delayed read whose entries are requested again, and returns any coverage
    /// point reached.
    fn end_late_reads(&mut self, work: &[FileWork]) -> Option<&'static str> {
        let mut reached = None;
        for work in work {
            let FileWork::Fetch(fetch) = work else {
                continue;
            };
            let late = self.late_reads.get(&fetch.to);
            if self.delays_reads || late.is_none_or(|read| read.first != fetch.first) {
                continue;
            }
            let read = self
                .late_reads
                .remove(&fetch.to)
                .expect("delayed read should exist");
            let is_replaced = |entry: &Entry| {
                let term = self.raft().term_at(entry.position.index);
                term.is_some_and(|term| term != entry.position.term)
            };
            if read.entries.iter().any(is_replaced) {
                reached = Some(Fault::LateRead.name());
            }
            self.give(EngineInput::Raft(Input::Fetched(read.to, read.entries)));
        }
        reached
    }

    fn run_store(&mut self, work: FileWork) -> StepOutput {
        let (first, is_question) = match &work {
            FileWork::Fetch(fetch) => (fetch.first, false),
            FileWork::Chunk(_, chunk) => (0, chunk.data.is_empty() && !chunk.done),
            FileWork::PauseSnapshot => (0, false),
        };
        let (mut output, term) = (StepOutput::default(), self.raft().term());
        for input in self.files.run(work) {
            match input {
                EngineInput::Raft(Input::Fetched(to, entries)) => {
                    self.fetched = Some(Read {
                        to,
                        first,
                        term,
                        entries,
                    });
                    continue;
                }
                EngineInput::ChunkStored(StoredChunk {
                    from, ref reply, ..
                }) => {
                    if let (true, SnapshotOutcome::Stored(length)) = (is_question, reply.outcome) {
                        let point = transfer_coverage_point(length, self.received_from, from);
                        (output.reached, output.begins_snapshot) = (Some(point), true);
                    }
                    self.received_from = Some(from);
                }
                _ => {}
            }
            self.give(input);
        }
        output
    }

    fn run_log(&mut self, random: &mut Random) -> Result<StepOutput, StorageError> {
        // Defer some of the newest writes to the next sync, as if they had arrived while this sync
        // was running.
        let waiting = self.writes.len() as u64;
        let later = self
            .writes
            .split_off(random.between(waiting.min(1), waiting) as usize);
        let noted = (!later.is_empty()).then_some("write issued during sync");
        let writes = mem::replace(&mut self.writes, later);
        let outcome = self.log.run(writes)?;
        self.is_full = outcome.retry;
        outcome.for_each_input(|input| self.give(EngineInput::Raft(input)));
        if random.chance(50) {
            self.log.maintain()?;
        }
        Ok(StepOutput {
            messages: Vec::from_iter(outcome.acknowledgement.map(|reply| *reply)),
            noted,
            reached: self.is_full.then_some("write blocked by a full disk"),
            ..StepOutput::default()
        })
    }

    fn run_applier(&mut self, random: &mut Random) -> Result<StepOutput, StopReason> {
        let mut output = StepOutput::default();
        let Some(work) = self.to_apply.pop_front() else {
            return Ok(output);
        };
        let permille = if self.is_machine_slow { 700 } else { 50 };
        let done = self
            .applier
            .run_until(work, &mut || random.chance(permille))?;
        if let Some(rest) = done.rest {
            self.to_apply.push_front(rest);
            output.reached = Some("batch interrupted");
        }
        if let Some(Input::Answer(query, answer)) = done.answer {
            // Answer with the index of the state that the query observed, which the client checks.
            let answer = answer.map(|_| self.applied().to_bytes());
            self.give(EngineInput::Raft(Input::Answer(query, answer)));
        }
        if let Some(applied) = done.applied {
            let before = self.reported.replace(applied.index);
            self.give(EngineInput::Applied(applied));
            // The core must tolerate delayed reports of the applied index, so occasionally repeat
            // an old report after a newer one.
            let late = before.filter(|_| random.chance(20));
            let late = late.map(|index| EngineInput::Raft(Input::Applied(index)));
            self.inbox.extend(late);
        }
        match done.job {
            None => {}
            Some(SnapshotJob::Save(base, snapshot)) => self.saving = Some((base, snapshot)),
            Some(SnapshotJob::Serve(to, source)) => {
                let opened = source.and_then(|source| self.open(to, source));
                let found = opened.as_ref().err().and_then(Corruption::of_snapshot);
                self.give(EngineInput::SnapshotRead(
                    to,
                    opened.unwrap_or(SnapshotRead::Failed),
                ));
                self.inbox.extend(found.map(EngineInput::Unreadable));
            }
        }
        Ok(output)
    }

    /// Reads a whole snapshot into memory, so that its chunks can be returned when the engine
    /// requests them.
    fn open(&mut self, to: MemberId, mut source: Source<M::Snapshot>) -> io::Result<SnapshotRead> {
        let mut stream = Vec::new();
        source.write_from(0, &mut stream)?;
        let (offsets, wanted) = channel();
        let label = source.label().clone();
        let reader = Reader {
            label: label.clone(),
            stream: stream.into(),
            wanted,
            next: None,
        };
        self.readers.push((to, reader));
        Ok(SnapshotRead::Found(ChunkReader { label, offsets }))
    }

    fn run_saver(&mut self) {
        if let Some((base, mut snapshot)) = self.saving.take() {
            let saved = save(&*self.snapshots, &base, &mut snapshot);
            self.give(EngineInput::SnapshotSaved(
                saved
                    .map(|()| base)
                    .map_err(|error| error.to_string().into()),
            ));
        }
    }

    /// Records the end of the log in the manifest, as the runtime does once a second.
    pub(super) fn rest(&mut self) -> Result<(), String> {
        self.log.maintain().map_err(|error| error.to_string())
    }

    /// Shuts down gracefully, as the real runtime does: stores all writes, applies all committed
    /// entries and completes all pending requests.
    pub(super) fn stop(mut self) -> Result<(), String> {
        let written = self.log.run(self.writes).and_then(|_| self.log.maintain());
        written.map_err(|error| error.to_string())?;
        let finished = self.applier.finish(self.to_apply, || false);
        finished.map_err(|error| error.to_string())?;
        self.node.stop_engine(StopReason::Requested);
        Ok(())
    }

    /// Crashes the process in the middle of a work item, after up to six more disk operations.
    pub(super) fn end_in_the_middle(mut self, disk: &SimDisk, random: &mut Random) {
        disk.fail_after(random.below(6), Failure::Power);
        let parts = [Part::Log, Part::Applier, Part::Store, Part::Saver];
        let busy: Vec<Part> = parts
            .into_iter()
            .filter(|part| self.has_work(*part))
            .collect();
        if !busy.is_empty() {
            let discarded = self.run(random.pick(&busy), Now::default(), random);
            drop(discarded);
        }
        // Prevent the state machine from writing when it is dropped.
        disk.fail_after(0, Failure::Power);
    }
}

/// Returns the coverage point for a snapshot transfer that starts or resumes at `length`.
fn transfer_coverage_point(length: u64, before: Option<MemberId>, from: MemberId) -> &'static str {
    match before {
        _ if length == 0 => "snapshot transfer started",
        None => "snapshot transfer resumed after restart",
        Some(before) if before == from => "snapshot transfer resumed",
        Some(_) => "snapshot transfer resumed from another sender",
    }
}
