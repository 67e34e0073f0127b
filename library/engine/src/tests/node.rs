//! One replica of a simulated cluster. It replaces the runtime's threads with one step per tick.

use std::sync::mpsc::Receiver;

use littleraft_core::Change;

use super::cluster::{Settings, TICK};
use super::*;
use crate::error::{MembersError, StartError, Unavailable};
use crate::event::Event;
use crate::proposal::ProposeOptions;

/// The size of a snapshot chunk.
const CHUNK_BYTES: usize = 4 << 10;

pub(super) struct Node<M: RawStateMachine> {
    pub(super) engine: Engine<M>,
    pub(super) address: String,
    pub(super) applier: Applier<M>,
    pub(super) storage: MemoryStorage,
    /// The time that the state machine takes for the entry at an index.
    pub(super) cost: Box<dyn Fn(u64) -> Duration>,
    /// The time that it takes to commit a batch.
    pub(super) commit_cost: Duration,
    /// Whether writes to the log are blocked.
    pub(super) is_log_blocked: bool,
    /// The number of appends to the storage.
    pub(super) appends: usize,
    pub(super) events: Vec<Event>,
    pub(super) stopped: Option<StopReason>,
    pub(super) inbox: Vec<EngineInput<M>>,
    pub(super) works: VecDeque<ApplyWork<M>>,
    /// The time spent on the current slice of work.
    spent: Duration,
    log: LogWriter,
    writes: Vec<LogWork>,
    files: FileWorker,
    /// The outgoing snapshots, each with its recipient and the offsets of the requested chunks.
    sources: Vec<(MemberId, Source<M::Snapshot>, Receiver<u64>)>,
}

impl<M: RawStateMachine + Clone> Node<M> {
    /// Starts a node. If its storage has no cluster, it enters the one that has `admitted` it.
    pub(super) fn start(
        id: MemberId,
        address: String,
        storage: MemoryStorage,
        admitted: &SnapshotMeta,
        settings: &Settings<M>,
        now: Now,
    ) -> Result<Self, StartError> {
        let new = Identity {
            cluster: 0,
            replica: id.replica,
            directory_id: id.directory_id,
        };
        let mut log = OpenLog::open(Box::new(storage.clone()), &new)?;
        if log.opened.identity.cluster == 0 {
            log.enter(admitted.membership.cluster, admitted)?;
        }
        let mut machine = settings.machine.clone();
        let replica = StartingReplica::restore(log, &mut machine)?;
        let random = crc32c::crc32c(&(id, now.monotonic).to_bytes());
        let config = Config::new(replica.identity(), u64::from(random) << 32);
        let engine = EngineConfig {
            random,
            ..settings.engine
        };
        let (mut engine, workers) =
            replica.begin(machine, config, engine, settings.applier, now)?;
        engine.configure_addresses(now, &address, &[]);
        Ok(Self {
            engine,
            address,
            applier: workers.applier,
            storage,
            cost: Box::new(|_| Duration::ZERO),
            commit_cost: Duration::ZERO,
            is_log_blocked: false,
            appends: 0,
            events: Vec::new(),
            stopped: None,
            inbox: Vec::new(),
            works: VecDeque::new(),
            spent: Duration::ZERO,
            log: workers.log,
            writes: Vec::new(),
            files: workers.files,
            sources: Vec::new(),
        })
    }

    pub(super) fn id(&self) -> MemberId {
        self.raft().config().id
    }

    /// Returns whether the node waits to be admitted. Its requests stay in its inbox until then.
    pub(super) fn is_joining(&self) -> bool {
        self.raft().config().cluster == 0
    }

    pub(super) fn is_running(&self) -> bool {
        self.stopped.is_none() && !self.is_joining()
    }

    /// Stops the node without transferring leadership, and completes its pending requests.
    pub(super) fn stop(&mut self) {
        self.stop_with(StopReason::Requested);
    }

    fn stop_with(&mut self, reason: StopReason) {
        self.engine
            .stop(Unavailable::Stopped, reason == StopReason::Removed)
            .wake_all();
        self.stopped = Some(reason);
    }

    /// Runs the node for one tick, and returns the messages that it sends, with their addresses.
    pub(super) fn tick(&mut self, now: Now) -> Vec<(String, Box<Message>)> {
        if !self.is_running() {
            return Vec::new();
        }
        if let Err(reason) = self.apply() {
            self.stop_with(reason);
            return Vec::new();
        }
        self.read_chunks();
        let mut outputs = self.engine.step(now, self.inbox.drain(..));
        self.writes.extend(outputs.write);
        if !self.writes.is_empty() && !self.is_log_blocked {
            let outcome = self.log.run(self.writes.drain(..)).unwrap();
            outcome.for_each_input(|input| self.inbox.push(EngineInput::Raft(input)));
            outputs.messages.extend(outcome.acknowledgement);
            self.appends += 1;
        }
        for work in outputs.files {
            self.inbox.extend(self.files.run(work));
        }
        self.works.extend(outputs.apply);
        self.events.extend(outputs.events);
        outputs.ended.wake_all();
        if let Some(reason) = outputs.stop {
            self.stop_with(reason);
        }
        let address =
            |message: Box<Message>| Some((self.engine.destination(&message)?.into(), message));
        outputs.messages.into_iter().filter_map(address).collect()
    }

    /// Runs each slice of work once its simulated duration has elapsed.
    fn apply(&mut self) -> Result<(), StopReason> {
        self.spent += TICK;
        while let Some(work) = self.works.front() {
            let (mut entries, time) = self.next_slice(work);
            if time > self.spent {
                return Ok(());
            }
            self.spent -= time;
            let work = self.works.pop_front().expect("queue should not be empty");
            let done = self.applier.run_until(work, &mut || {
                entries = entries.saturating_sub(1);
                entries == 0
            })?;
            self.handle_outcome(done);
        }
        self.spent = Duration::ZERO;
        Ok(())
    }

    /// Returns the number of entries in the next slice, and its duration.
    fn next_slice(&self, work: &ApplyWork<M>) -> (u64, Duration) {
        let ApplyWork::Batch(batch) = work else {
            return (0, Duration::ZERO);
        };
        let (mut entries, mut time) = (0, Duration::ZERO);
        let mut indices = self.applier.applied().index + 1..=batch.apply.last().unwrap_or(0);
        while let Some(index) = indices.next().filter(|_| time < APPLY_SLICE) {
            (entries, time) = (entries + 1, time + (self.cost)(index));
        }
        (entries, time + self.commit_cost)
    }

    fn handle_outcome(&mut self, done: ApplyOutcome<M>) {
        self.inbox.extend(done.answer.map(EngineInput::Raft));
        self.inbox.extend(done.applied.map(EngineInput::Applied));
        if let Some(rest) = done.rest {
            self.works.push_front(rest);
        }
        match done.job {
            None => {}
            Some(SnapshotJob::Save(base, mut snapshot)) => {
                crate::storage::save(&self.storage, &base, &mut snapshot).unwrap();
                self.inbox.push(EngineInput::SnapshotSaved(Ok(base)));
            }
            Some(SnapshotJob::Serve(to, source)) => {
                let source = source.unwrap();
                let (label, (offsets, requested)) = (source.label().clone(), channel());
                let found = SnapshotRead::Found(ChunkReader { label, offsets });
                self.inbox.push(EngineInput::SnapshotRead(to, found));
                self.sources.push((to, source, requested));
            }
        }
    }

    fn read_chunks(&mut self) {
        for (to, source, requested) in &mut self.sources {
            for offset in requested.try_iter() {
                let mut data = Vec::new();
                source.write_from(offset, &mut data).unwrap();
                let is_last = data.len() <= CHUNK_BYTES;
                data.truncate(CHUNK_BYTES);
                let chunk = source.label().chunk(offset, data.into(), is_last);
                let read = SnapshotRead::Chunk(chunk.into());
                self.inbox.push(EngineInput::SnapshotRead(*to, read));
            }
        }
    }

    pub(super) fn set_cost(&mut self, cost: Duration) {
        self.cost = Box::new(move |_| cost);
    }

    pub(super) fn raft(&self) -> &littleraft_core::Raft {
        self.engine.raft()
    }

    /// Returns whether the entry at `index` has been compacted in the storage.
    pub(super) fn has_compacted(&self, index: u64) -> bool {
        let entries = self.storage.reader().entries(index, index, 1);
        matches!(entries, Err(crate::error::StorageError::Compacted(_)))
    }

    pub(super) fn propose(
        &mut self,
        command: impl Into<M::Command>,
    ) -> Pending<M::Response, ProposeError> {
        self.propose_with(command, ProposeOptions::new())
    }

    pub(super) fn propose_with(
        &mut self,
        command: impl Into<M::Command>,
        options: ProposeOptions,
    ) -> Pending<M::Response, ProposeError> {
        let command = command.into();
        let bytes = (M::COMMAND_ENCODING.encode)(&command).unwrap();
        let (kind, payload) = match options.request_id {
            Some(request_id) => (
                EntryKind::Session,
                SessionCommand::RequestId(request_id, bytes).to_bytes(),
            ),
            None => (EntryKind::Command, bytes),
        };
        let (answer, pending) = Responder::new();
        let mut submission = Submission::new(kind, payload, Waiter::Response(answer));
        (submission.term, submission.timeout) = (options.term, options.timeout);
        self.inbox.push(EngineInput::Propose(submission));
        pending
    }

    pub(super) fn read<T: Send + 'static>(
        &mut self,
        f: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Pending<T, ReadError> {
        let (answer, pending) = Responder::new();
        let read_fn = |machine: &M, _| f(machine);
        let task = crate::read::ClosureRead { read_fn, answer };
        self.inbox.push(EngineInput::Read(Box::new(task)));
        pending
    }

    /// Requests a membership change with the defaults of the public API, as modified by `adjust`.
    pub(super) fn change_with(
        &mut self,
        changes: impl Into<Vec<Change>>,
        adjust: impl FnOnce(&mut ChangeRequest),
    ) -> Pending<Membership, MembersError> {
        let (answer, pending) = Responder::new();
        let mut request = ChangeRequest {
            changes: changes.into(),
            if_version: None,
            timeout: Duration::from_secs(60),
            awaits_voters: true,
            answer,
        };
        adjust(&mut request);
        self.inbox.push(EngineInput::ChangeMembers(request.into()));
        pending
    }

    pub(super) fn change(&mut self, change: Change) -> Pending<Membership, MembersError> {
        self.change_with([change], |_| {})
    }
}
