//! One replica: the library's engine, log writer, file reader and applier, each with one piece of work at a time. In
//! production they run in threads. Here the simulator decides their order.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::mem;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, channel};

use bytes::Bytes;
use little_raft::cluster::{Message, ReplicaId};
use little_raft::error::StopReason;
use little_raft::internals::{Campaign, WalStorage};
use little_raft::raw::RawStateMachine;
use little_raft::status::{Event, RaftEvent, State};
use little_raft::storage::{Base, Identity, SnapshotFiles, Storage, Write};
use little_raft_core::message::SnapshotOutcome;
use little_raft_core::{Config, Entry, Input, Now};
use little_raft_engine::storage::save;
use little_raft_engine::{
    Applier, ApplierConfig, ApplyWork, Begun, Engine, EngineConfig, EngineInput, FileWork, Files,
    FullSnapshot, Job, Label, LogWork, LogWriter, Opening, PieceReader, ReadTask, Reading,
    Recording, Source, SourceWanted, StoredPiece,
};
use little_raft_tools::record::player::Player;
use little_raft_wal::Options;

use super::checks::{Durable, Watched};
use super::disk::{Failure, SimDisk};
use super::duties::OnDuty;
use super::fault::Fault;
use super::progress::Progress;
use crate::random::Random;

/// A part of a replica that does work.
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
    pub(super) bootstrap: Identity,
    pub(super) is_witness: bool,
    /// Whether it heals by itself. If not, an operator replaces it.
    pub(super) heals: bool,
    /// Whether a mark tells that a member has lived in its directory before.
    pub(super) is_marked: bool,
    /// Whether its record is kept.
    pub(super) is_recorded: bool,
    pub(super) engine: EngineConfig,
    pub(super) applier: ApplierConfig,
    pub(super) segment_bytes: u64,
    pub(super) tail_bytes: usize,
    pub(super) piece_bytes: usize,
    /// The state machine stores its state once in this many commits. Zero is a state machine in memory.
    pub(super) stored_every: u64,
    /// The longest pause before a piece of a snapshot is sent. It limits the rate.
    pub(super) piece_pause_max: u64,
}

impl Setup {
    /// Returns the replica's storage on this disk. `durable` hears what is written.
    pub(super) fn storage(&self, disk: &SimDisk, durable: &Durable) -> Box<dyn Storage> {
        let options = Options {
            segment_bytes: self.segment_bytes,
            tail_bytes: self.tail_bytes,
        };
        let storage = WalStorage::on(Arc::new(disk.clone()), "replica", options);
        Box::new(Watched {
            storage: storage.without_threads(),
            durable: durable.clone(),
        })
    }
}

pub(super) struct Replica<M: RawStateMachine> {
    pub(super) engine: Engine<M>,
    log: LogWriter,
    files: Files,
    applier: Applier<M>,
    snapshots: Arc<dyn SnapshotFiles>,
    piece_bytes: usize,
    /// When it started, on its monotonic clock.
    began: u64,
    inbox: VecDeque<EngineInput<M>>,
    /// Whether a deadline has come.
    is_woken: bool,
    writes: Vec<LogWork>,
    to_files: VecDeque<FileWork>,
    /// Entries that were read from the log. The algorithm gets them later, and the log may change until then.
    fetched: Option<Read>,
    /// The reads that ended after this replica had lost leadership, by follower. Each counts as still under way until the same is
    /// read again.
    late_reads: BTreeMap<ReplicaId, Read>,
    /// Whether all reads become late ones, and none ends.
    delays_reads: bool,
    to_apply: VecDeque<ApplyWork<M>>,
    saving: Option<(Base, FullSnapshot<M::Snapshot>)>,
    /// The snapshots that are sent to followers.
    readers: Vec<(ReplicaId, Reader)>,
    /// The sender of the newest piece of a snapshot.
    received_from: Option<ReplicaId>,
    is_full: bool,
    /// How many snapshots it has begun to install.
    pub(super) installs: u64,
    /// The applied index that was last reported to the engine.
    reported: Option<u64>,
    /// The duties of its server, if it leads.
    pub(super) on_duty: Option<OnDuty<M>>,
    /// Does from the record what the algorithm does.
    player: Player,
}

/// A snapshot that is sent to a follower.
struct Reader {
    label: Label,
    stream: Bytes,
    /// The offsets of the pieces that the engine wants.
    wanted: Receiver<u64>,
    next: Option<u64>,
}

impl Reader {
    /// Takes the next offset. Returns false once the engine has given up the snapshot.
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
    to: ReplicaId,
    first: u64,
    /// The term in which the read began.
    term: u64,
    entries: Vec<Entry>,
}

/// The results of a piece of work.
#[derive(Default)]
pub(super) struct Came {
    pub(super) messages: Vec<Message>,
    pub(super) write: Option<Write>,
    /// The next part of its record.
    pub(super) record: Option<Recording>,
    /// Why the replica stops, if it does.
    pub(super) stop: Option<StopReason>,
    /// A situation to count.
    pub(super) reached: Option<&'static str>,
    /// Whether it begins to receive a snapshot.
    pub(super) begins_snapshot: bool,
    /// The leader that it has left to campaign, though it had heard that one within an election timeout.
    pub(super) deserted: Option<ReplicaId>,
    /// Another situation to count.
    pub(super) noted: Option<&'static str>,
}

impl<M: RawStateMachine> Replica<M> {
    /// Starts a replica on this disk.
    pub(super) fn start(
        disk: &SimDisk,
        durable: &Durable,
        setup: &Setup,
        mut machine: M,
        config: impl FnOnce(Config) -> Config,
        now: Now,
    ) -> Result<Self, String> {
        let storage = setup.storage(disk, durable);
        let opening = Opening::open(storage, &setup.bootstrap, &mut machine, now)
            .map_err(|error| error.to_string())?;
        let config = config(Config::new(opening.identity()));
        let begun = opening.begin(machine, config, setup.engine, setup.applier, now);
        let Begun {
            mut engine,
            log,
            files,
            applier,
            snapshots,
            ..
        } = begun.map_err(|error| error.to_string())?;
        // To play it costs as much as the algorithm does, so not all have one.
        if setup.is_recorded || setup.bootstrap.replica.0.is_multiple_of(3) {
            engine.record(now);
        }
        Ok(Self {
            engine,
            log,
            files,
            applier,
            snapshots,
            piece_bytes: setup.piece_bytes,
            began: now.monotonic,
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
            player: Player::default(),
        })
    }

    pub(super) fn progress(&self) -> Progress {
        Progress::of(self.engine.raft(), self.began)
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

    pub(super) fn cluster_version(&self) -> u32 {
        self.applier.versions().cluster()
    }

    pub(super) fn digest(&self) -> Option<u64> {
        self.applier.machine().digest()
    }

    /// Returns a whole snapshot for a member that has lost its state.
    pub(super) fn snapshot_for(&self, wanted: SourceWanted) -> Option<(Base, Vec<u8>)> {
        let (mut source, mut stream) = (self.applier.source(wanted)?, Vec::new());
        source.write_from(0, &mut stream).ok()?;
        Some((source.label().base().clone(), stream))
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

    /// Begins or ceases to delay all reads of the log. The delayed reads that the algorithm still waits for end.
    pub(super) fn delay_reads(&mut self, are_delayed: bool) {
        self.delays_reads = are_delayed;
        let term = self.engine.raft().term();
        for (to, read) in mem::take(&mut self.late_reads) {
            if read.term == term && !are_delayed {
                self.give(EngineInput::Raft(Input::Fetched(to, read.entries)));
            } else {
                self.late_reads.insert(to, read);
            }
        }
    }

    /// Whether a read of the log has begun and not ended.
    pub(super) fn is_reading(&self) -> bool {
        self.fetched.is_some()
    }

    /// Lets one part do its next piece of work. After an error the replica must stop.
    pub(super) fn run(
        &mut self,
        part: Part,
        now: Now,
        random: &mut Random,
    ) -> Result<Came, String> {
        match part {
            Part::Core => return Ok(self.run_core(now)),
            Part::Log => return self.run_log(random),
            Part::Store => {
                if let Some(fetched) = self.fetched.take() {
                    return Ok(self.end_read(fetched));
                }
                if let Some(work) = self.to_files.pop_front() {
                    return Ok(self.run_store(work));
                }
            }
            Part::Applier => self.run_applier(random)?,
            Part::Saver => self.run_saver(),
            Part::Sender => self.read_pieces(),
        }
        Ok(Came::default())
    }

    /// Runs the engine as the library does: first all inputs, then what is due, then the outputs.
    fn run_core(&mut self, now: Now) -> Came {
        let election_before = self.engine.raft().config().timing.election;
        for event in mem::take(&mut self.inbox) {
            self.engine.step(now, event);
        }
        self.is_woken = false;
        self.engine.wake(now);
        let outputs = self.engine.take_outputs(now);
        if let Some(part) = &outputs.record {
            let bytes = part.bytes.clone();
            let played = self.player.play(bytes, part.begins_piece, &mut |_, _| {});
            assert!(played.is_ok(), "the record says something else");
        }
        let mut came = Came {
            messages: outputs
                .messages
                .into_iter()
                .map(|message| *message)
                .collect(),
            write: outputs.write.as_ref().map(|work| work.write.clone()),
            stop: outputs.stop,
            record: outputs.record,
            ..Came::default()
        };
        let election = self
            .engine
            .raft()
            .config()
            .timing
            .election
            .min(election_before);
        came.deserted = outputs.events.iter().find_map(|event| match event {
            Event::Raft(RaftEvent::Campaigns(Campaign::Silence(leader, time)))
                if *time < election =>
            {
                *leader
            }
            _ => None,
        });
        came.reached = self.end_late_reads(&outputs.files);
        self.writes.extend(outputs.write);
        let installs = outputs
            .apply
            .iter()
            .filter(|work| matches!(work, ApplyWork::Install(_)));
        self.installs += installs.count() as u64;
        self.to_files.extend(outputs.files);
        self.to_apply.extend(outputs.apply);
        outputs.ended.wake_all();
        self.readers.retain_mut(|(_, reader)| reader.is_needed());
        came
    }

    /// Reads the pieces that the engine wants to send.
    fn read_pieces(&mut self) {
        for (to, reader) in &mut self.readers {
            let Some(offset) = reader.next.take() else {
                continue;
            };
            let begin = (offset as usize).min(reader.stream.len());
            let end = (begin + self.piece_bytes).min(reader.stream.len());
            let (data, done) = (reader.stream.slice(begin..end), end == reader.stream.len());
            let piece = reader.label.piece(offset, data, done);
            let reading = Reading::Piece(piece.into());
            self.inbox.push_back(EngineInput::Reading(*to, reading));
        }
    }

    /// The log may have changed since the read began.
    fn end_read(&mut self, read: Read) -> Came {
        let mut came = Came::default();
        let raft = self.engine.raft();
        if raft.term() > read.term || self.delays_reads {
            self.late_reads.insert(read.to, read);
            return came;
        }
        let is_in_log = |entry: &Entry| raft.term_at(entry.position.index) == Some(entry.position.term);
        if raft.state() == State::Leader && !read.entries.iter().all(is_in_log) {
            came.noted = Some("a leader got entries that its log had dropped meanwhile");
        }
        self.give(EngineInput::Raft(Input::Fetched(read.to, read.entries)));
        came
    }

    /// Ends each late read if the same is read again. Returns a situation to count.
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
            let read = self.late_reads.remove(&fetch.to).expect("looked at above");
            let is_replaced = |entry: &Entry| {
                let term = self.engine.raft().term_at(entry.position.index);
                term.is_some_and(|term| term != entry.position.term)
            };
            if read.entries.iter().any(is_replaced) {
                reached = Some(Fault::LateRead.name());
            }
            self.give(EngineInput::Raft(Input::Fetched(read.to, read.entries)));
        }
        reached
    }

    fn run_store(&mut self, work: FileWork) -> Came {
        let is_question = match &work {
            FileWork::Piece(_, piece) => piece.data.is_empty() && !piece.done,
            FileWork::Fetch(fetch) => {
                let (first, term) = (fetch.first, self.engine.raft().term());
                if let EngineInput::Raft(Input::Fetched(to, entries)) = self.files.run::<M>(work) {
                    self.fetched = Some(Read {
                        to,
                        first,
                        term,
                        entries,
                    });
                }
                return Came::default();
            }
        };
        let input = self.files.run(work);
        let mut came = Came::default();
        if let EngineInput::PieceStored(StoredPiece { from, reply, .. }) = &input {
            if let (true, SnapshotOutcome::Stored(length)) = (is_question, reply.outcome) {
                came.reached = Some(begun(length, self.received_from, *from));
                came.begins_snapshot = true;
            }
            self.received_from = Some(*from);
        }
        self.give(input);
        came
    }

    fn run_log(&mut self, random: &mut Random) -> Result<Came, String> {
        // The flush has taken its time. The last writes may have come meanwhile, and wait for the next one.
        let waiting = self.writes.len() as u64;
        let later = self
            .writes
            .split_off(random.between(waiting.min(1), waiting) as usize);
        let noted = (!later.is_empty()).then_some("a write began during a flush");
        let writes = mem::replace(&mut self.writes, later);
        let outcome = self.log.run(writes).map_err(|error| error.to_string())?;
        self.is_full = outcome.retry;
        outcome.tell(|input| self.give(EngineInput::Raft(input)));
        if random.chance(50) {
            self.log.maintain().map_err(|error| error.to_string())?;
        }
        Ok(Came {
            messages: Vec::from_iter(outcome.acknowledgement.map(|reply| *reply)),
            noted,
            reached: self.is_full.then_some("a write waited for room"),
            ..Came::default()
        })
    }

    fn run_applier(&mut self, random: &mut Random) -> Result<(), String> {
        let Some(work) = self.to_apply.pop_front() else {
            return Ok(());
        };
        let done = self.applier.run_until(work, &mut || random.chance(50));
        let done = done.map_err(|error| error.to_string())?;
        if let Some(rest) = done.rest {
            self.to_apply.push_front(rest);
        }
        self.inbox.extend(done.versions.map(EngineInput::Versions));
        if let Some(applied) = done.applied {
            let before = self.reported.replace(applied.index);
            self.give(EngineInput::Applied(applied));
            // The algorithm allows for late reports. So an old report may come again after a newer one.
            let late = before.filter(|_| random.chance(20));
            let late = late.map(|index| EngineInput::Raft(Input::Applied(index)));
            self.inbox.extend(late);
        }
        if let Some((question, answer)) = done.answered {
            self.give(EngineInput::Raft(Input::Answer(question, answer)));
        }
        if let Some(to) = done.source_failed {
            self.give(EngineInput::Reading(to, Reading::Failed));
        }
        match done.job {
            None => {}
            Some(Job::Save(base, snapshot)) => self.saving = Some((base, snapshot)),
            Some(Job::Serve(to, source)) => {
                let found = self.open(to, source).unwrap_or(Reading::Failed);
                self.give(EngineInput::Reading(to, found));
            }
        }
        Ok(())
    }

    /// Reads a whole snapshot. The engine gets its pieces later.
    fn open(&mut self, to: ReplicaId, mut source: Source<M::Snapshot>) -> io::Result<Reading> {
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
        Ok(Reading::Found(PieceReader { label, offsets }))
    }

    fn run_saver(&mut self) {
        if let Some((base, mut snapshot)) = self.saving.take() {
            let saved = save(&*self.snapshots, &base, &mut snapshot);
            self.give(EngineInput::SnapshotSaved(
                saved.map(|()| base).map_err(|error| error.to_string().into()),
            ));
        }
    }

    /// Records the end of the log in the manifest, as the runtime does once a second.
    pub(super) fn rest(&mut self) -> Result<(), String> {
        self.log.maintain().map_err(|error| error.to_string())
    }

    /// Stops in order, as the library does. All writes are stored, all committed entries are applied, and all waiting
    /// users get an answer.
    pub(super) fn stop(mut self) -> Result<(), String> {
        let written = self.log.run(self.writes).and_then(|_| self.log.maintain());
        written.map_err(|error| error.to_string())?;
        let finished = self.applier.finish(self.to_apply, || false);
        finished.map_err(|error| error.to_string())?;
        self.engine.stop(false).wake_all();
        Ok(())
    }

    /// Ends the process in the middle of a piece of work. The disk takes up to six more operations.
    pub(super) fn end_in_the_middle(mut self, disk: &SimDisk, random: &mut Random) {
        disk.fail_after(random.below(6), Failure::Power);
        let parts = [Part::Log, Part::Applier, Part::Store, Part::Saver];
        let busy: Vec<Part> = parts.into_iter().filter(|part| self.has_work(*part)).collect();
        if !busy.is_empty() {
            let nobody_hears_of_it = self.run(random.pick(&busy), Now::default(), random);
            drop(nobody_hears_of_it);
        }
        // A state machine can't close its files either.
        disk.fail_after(0, Failure::Power);
    }
}

/// Returns what the follower's answer says about an earlier transfer.
fn begun(length: u64, before: Option<ReplicaId>, from: ReplicaId) -> &'static str {
    match before {
        _ if length == 0 => "a snapshot was begun",
        None => "a snapshot was gone on with after a restart",
        Some(before) if before == from => "a snapshot was gone on with",
        Some(_) => "a snapshot was gone on with from another sender",
    }
}
