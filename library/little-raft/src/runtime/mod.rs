//! The threads of a running replica, and the queues between them.
//!
//! ```text
//!   users, peers   ----> inbox ----> raft thread ----> peers
//!                          ^          |   |   |
//!                          |          |   |   +--> log thread    syncs and acknowledges entries
//!                          |          |   +------> apply thread  applies entries and serves reads
//!                          |          +----------> file thread   old entries, incoming snapshots
//!                          |                            |
//!                          +---------- results ---------+
//! ```
//!
//! A single thread runs the Raft algorithm, so start reading at `raft_thread.rs`. It never blocks
//! on a disk, a socket or the state machine, so slow I/O cannot cause an election. Each snapshot
//! that is being saved, sent or staged has a temporary thread. Three more threads are mostly idle:
//! they write the flight recorder's files, update the member file and scan for corruption.
//!
//! Every queue is bounded. When the inbox is full, user requests are rejected and peer messages are
//! dropped. The same limit applies to reads that are waiting for the state machine. The other
//! queues hold the algorithm's output, which is bounded by the limits in
//! [`Config`](little_raft_core::Config) on uncommitted entries, entries in flight and batches being
//! applied.
//!
//! A panic or an error on any of these threads stops only this replica (see `stop.rs`).

mod batching;
mod cancel;
mod downloads;
mod member_file;
mod pause;
mod queue;
mod raft_thread;
mod read_snapshot;
mod repair;
mod scrub;
pub(crate) mod staging;
mod stop;
mod workers;

use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use little_raft_core::{Entry, Input, Message, ReplicaId};

use self::cancel::Cancellation;
use self::member_file::Notice;
use self::pause::Blocked;
use self::queue::{Limits, Queue, Rejected};
use self::raft_thread::RaftThread;
use self::scrub::Scrub;
use self::stop::Shutdown;
pub(crate) use self::stop::panicked;
use crate::clock;
use crate::heal::{Discovery, MemberFileKeeper};
use crate::shared_status::{ApplierProgress, SharedStatus};
use crate::skip::SkipNotes;
use crate::transport::{Cluster, Deliver, Inbox};
use little_raft_engine::error::{
    self, MembersError, ProposeError, ReadError, StartError, StorageError,
};
use little_raft_engine::event::{Event, Observer};
use little_raft_engine::pending::{Answer, Pending};
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{
    Applier, ApplyWork, EngineInput, FileWork, LogWork, ReadTask, RecordingChunk, ReplicaParts,
};

/// A function that writes a chunk of the flight recording. Its errors do not stop the replica.
pub(crate) type RecordWriter = Box<dyn FnMut(RecordingChunk) -> io::Result<()> + Send>;

/// The optional writers of the auxiliary files in a replica's data directory.
pub(crate) struct AuxWriters {
    pub(crate) record: Option<RecordWriter>,
    pub(crate) notes: Option<SkipNotes>,
    pub(crate) member_file: Option<(MemberFileKeeper, Discovery)>,
}

/// A blocking handler for client requests. It returns `None` if the replica has been dropped.
type RequestHandler = Box<dyn Fn(Bytes) -> Option<Bytes> + Send + Sync>;

/// The transport. It is shared between the Raft thread and the log thread, because the log thread
/// acknowledges entries directly after syncing them. Sending never blocks.
type SharedCluster = Arc<dyn Cluster>;

/// The limits on the items that callers and peers can add to each queue, such as the inputs in the
/// inbox and the stale reads in the apply thread's queue.
const EXTERNAL_LIMITS: Limits = Limits {
    count_max: 1 << 16,
    bytes_max: 64 << 20,
};

/// The state that is shared between a replica's threads and its handles.
///
/// The runtime holds no reference to the storage, because a handle can keep a stopped runtime alive
/// while the storage is being reopened.
pub(crate) struct Runtime<M: RawStateMachine> {
    inbox: Queue<EngineInput<M>>,
    log: Queue<LogWork>,
    apply: Queue<ApplyWork<M>>,
    files: Queue<FileWork>,
    record: Queue<RecordingChunk>,
    member_file: Queue<Notice>,
    /// Requests for an immediate scan, sent when a read encounters corruption.
    scrub: Queue<()>,
    blocked: Mutex<Blocked>,
    pub(crate) status: Arc<SharedStatus>,
    /// The user-defined version of the state machine.
    pub(crate) version: String,
    downloads: downloads::Downloads,
    /// The size of outgoing snapshot chunks.
    chunk_bytes: usize,
    observer: Observer,
    /// The handler for client requests, which is set once the replica has a handle.
    callers: OnceLock<RequestHandler>,
    /// All threads except the Raft thread, which joins them before it exits.
    workers: Mutex<Vec<JoinHandle<()>>>,
    cancellation: Cancellation,
    end: Shutdown,
    /// Whether corruption leads to a repair instead of a stop.
    is_repairable: bool,
}

impl<M: RawStateMachine> Runtime<M> {
    /// Returns a runtime without threads.
    fn new(status: SharedStatus, observer: Observer) -> Self {
        Self {
            inbox: Queue::new(EXTERNAL_LIMITS),
            log: Queue::new(EXTERNAL_LIMITS),
            apply: Queue::new(EXTERNAL_LIMITS),
            files: Queue::new(EXTERNAL_LIMITS),
            record: Queue::new(EXTERNAL_LIMITS),
            member_file: Queue::new(EXTERNAL_LIMITS),
            scrub: Queue::new(EXTERNAL_LIMITS),
            blocked: Mutex::default(),
            status: Arc::new(status),
            version: String::new(),
            downloads: downloads::Downloads::new(),
            chunk_bytes: 0,
            observer,
            callers: OnceLock::new(),
            workers: Mutex::default(),
            cancellation: Cancellation::default(),
            end: Shutdown::default(),
            is_repairable: true,
        }
    }

    /// Starts the transport and all threads. Snapshots are sent in chunks of `chunk_bytes`.
    pub(crate) fn start(
        begun: ReplicaParts<M>,
        mut cluster: SharedCluster,
        observer: Observer,
        chunk_bytes: usize,
        aux_writers: AuxWriters,
    ) -> Result<Arc<Self>, StartError> {
        let ReplicaParts {
            mut engine,
            mut applier,
            log,
            mut files,
            mut scrubber,
            snapshots,
        } = begun;
        let AuxWriters {
            record,
            notes,
            member_file,
        } = aux_writers;
        scrubber.observer = Some(observer.clone());
        let scrub = member_file.as_ref().map(|(keeper, _)| Scrub {
            healing: keeper.healing.clone(),
            scrubber,
        });
        applier.observer = Some(observer.clone());
        files.observer = Some(observer.clone());
        files.snapshots = staging::staged(snapshots.clone(), applier.machine());
        if record.is_some() {
            engine.record(clock::now());
        }
        let progress = ApplierProgress {
            applied: applier.shared_applied(),
            last_matching_digest: applier.last_matching_digest(),
        };
        let status = SharedStatus::new(engine.raft(), progress, engine.time_ahead());
        let version = scrub.as_ref().map(|scrub| scrub.healing.version.clone());
        let runtime = Arc::new(Self {
            version: version.unwrap_or_default(),
            chunk_bytes,
            is_repairable: member_file.is_some(),
            ..Self::new(status, observer)
        });
        runtime.status.set_repair(
            member_file
                .as_ref()
                .and_then(|(keeper, _)| keeper.last_repair()),
        );
        runtime.status.set_versions(applier.versions());
        let inbox = Inbox::new(runtime.clone());
        crate::transport::start(&mut cluster, inbox).map_err(StartError::Cluster)?;

        let raft_thread = RaftThread::new(runtime.clone(), engine, cluster.clone());
        let started = runtime
            .spawn("raft-log", move |runtime| {
                workers::write_log(runtime, log, &cluster)
            })
            .and_then(|()| {
                runtime.spawn("raft-apply", move |runtime| {
                    workers::apply(runtime, applier, &snapshots, notes.as_ref())
                })
            })
            .and_then(|()| {
                runtime.spawn("raft-files", |runtime| workers::serve_files(runtime, files))
            })
            .and_then(|()| runtime.spawn_for("raft-record", record, workers::write_record))
            .and_then(|()| runtime.spawn_for("raft-member-file", member_file, member_file::run))
            .and_then(|()| {
                runtime.spawn_for("raft-scrub", scrub, |runtime, scrub| scrub.run(runtime))
            })
            .and_then(|()| spawn(raft_thread));
        match started {
            Ok(()) => Ok(runtime),
            Err(error) => {
                runtime.end_workers();
                Err(StartError::Thread(error))
            }
        }
    }

    /// Installs the handler for client requests.
    pub(crate) fn serve_clients(&self, answer: RequestHandler) {
        let is_first = self.callers.set(answer).is_ok();
        assert!(is_first, "request handler should be set only once");
    }

    /// Queues a user's input for the algorithm, or rejects it if the inbox is full or the replica
    /// has stopped.
    pub(crate) fn input(&self, mut input: EngineInput<M>) {
        let bytes = match &mut input {
            EngineInput::Propose(proposal) => {
                let is_heard = self.observer.has_listener();
                proposal.submitted_at = is_heard.then(clock::monotonic);
                proposal.payload.len()
            }
            EngineInput::Query(query, _) => query.len(),
            _ => 0,
        };
        if let Err(rejected) = self.inbox.offer(input, bytes) {
            reject(rejected, &self.status);
        }
    }

    /// Queues a snapshot request for the apply thread.
    pub(crate) fn take_snapshot(&self, answer: Answer<u64, ReadError>) {
        if let Err(Rejected::Closed(work)) = self.apply.offer(ApplyWork::Snapshot(answer), 0) {
            self.discard([work]);
        }
    }

    /// Reads applied entries starting at `first`, and maps them with `select`. The list is empty if
    /// the entry at `first` has not been applied yet.
    pub(crate) fn applied_entries<T: Send + 'static>(
        &self,
        first: u64,
        bytes_max: usize,
        select: fn(&Applier<M>, Vec<Entry>) -> T,
    ) -> Pending<T, ReadError> {
        // Beyond the durable index, the storage may still hold entries that have been replaced.
        let durable = self.status.get().durable;
        self.export(move |applier| {
            let entries = applier.applied_entries(first, durable, bytes_max);
            match entries {
                Ok(entries) => Ok(select(applier, entries)),
                Err(StorageError::Compacted(_)) => Err(ReadError::Compacted { index: first }),
                Err(error) => Err(ReadError::Storage(error)),
            }
        })
    }

    /// Runs `export` on the apply thread, between two batches.
    pub(crate) fn export<T: Send + 'static>(
        &self,
        export: impl FnOnce(&Applier<M>) -> Result<T, ReadError> + Send + 'static,
    ) -> Pending<T, ReadError> {
        let (answer, pending) = Answer::new();
        let answer = repair::GuardedAnswer::new(answer, self.status.clone());
        let export = move |applier: &Applier<M>| answer.send(export(applier));
        // If the queue rejects the work item, the item is dropped. Dropping the item completes the
        // request with an error.
        let _ = self.apply.offer(ApplyWork::Export(Box::new(export)), 0);
        pending
    }

    /// Queues a read for the apply thread, or rejects it if the queue is full.
    pub(crate) fn serve_read(&self, task: Box<dyn ReadTask<M>>) {
        let (rejected, error) = match self.apply.offer(ApplyWork::Read(task), 0) {
            Ok(()) => return,
            Err(Rejected::Full(work)) => (work, ReadError::Busy),
            Err(Rejected::Closed(work)) => (work, repair::closed(&self.status)),
        };
        if let ApplyWork::Read(task) = rejected {
            task.fail(error);
        }
    }
}

impl<M: RawStateMachine> Deliver for Runtime<M> {
    fn message(&self, message: Box<Message>) {
        let bytes = message.bytes();
        // Raft tolerates lost messages.
        let _ = self.inbox.offer(EngineInput::message(message), bytes);
    }

    fn unreachable(&self, peer: ReplicaId) {
        self.emit(&Event::Unreachable(peer));
        let input = Input::Unreachable(peer);
        let _ = self.inbox.offer(EngineInput::Raft(input), 0);
    }

    fn crashed(&self, peer: ReplicaId) {
        // If this input is dropped, the election timeout still applies.
        let _ = self.inbox.offer(EngineInput::Raft(Input::Crashed(peer)), 0);
    }

    fn rejected(&self, rejected: error::Rejected) {
        // This input can safely be dropped, because the next rejected connection reports the same
        // reason.
        let _ = self.inbox.offer(EngineInput::Rejected(rejected), 0);
    }

    fn found(&self, peer: ReplicaId, address: &str) {
        // This input can safely be dropped, because the next connection reports the address again.
        let _ = self
            .inbox
            .offer(EngineInput::Found(peer, address.into()), 0);
    }

    fn foreign_peer(&self, address: &str) {
        // This can safely be dropped, because the peer keeps dialing.
        let _ = self
            .member_file
            .offer(Notice::ForeignPeer(address.into()), address.len());
    }

    fn call(&self, request: Bytes) -> Option<Bytes> {
        self.callers.get()?(request)
    }

    fn emit(&self, event: &Event) {
        if self.status.record(event) {
            self.observer.emit(event);
        }
    }
}

fn spawn<M: RawStateMachine>(raft_thread: RaftThread<M>) -> io::Result<()> {
    let thread = thread::Builder::new().name("raft".into());
    thread.spawn(move || raft_thread.run()).map(drop)
}

/// Fails a request that was never queued and therefore had no effect.
fn reject<M: RawStateMachine>(rejected: Rejected<EngineInput<M>>, status: &SharedStatus) {
    let (input, propose, read, members) = match rejected {
        Rejected::Full(input) => (
            input,
            ProposeError::Busy,
            ReadError::Busy,
            MembersError::Busy,
        ),
        Rejected::Closed(input) if status.is_repairing() => (
            input,
            ProposeError::Repairing,
            ReadError::Repairing,
            MembersError::Repairing,
        ),
        Rejected::Closed(input) => (
            input,
            ProposeError::Stopped,
            ReadError::Stopped,
            MembersError::Stopped,
        ),
    };
    match input {
        EngineInput::Propose(proposal) => proposal.waiter.fail(propose),
        EngineInput::Read(task) | EngineInput::ReadAtLeast(_, task) => task.fail(read),
        EngineInput::Query(_, answer) => answer.send(Err(read)),
        EngineInput::ChangeMembers(change) => change.answer.send(Err(members)),
        // Dropping the request reports that leadership was not transferred.
        EngineInput::TransferLeadership(request) => drop(request),
        EngineInput::Applied(_) | EngineInput::SnapshotSaved(_) | EngineInput::ChunkStored(_) => {}
        EngineInput::SnapshotRead(..) | EngineInput::Found(..) | EngineInput::Rejected(_) => {}
        EngineInput::Scrubbed(_) => {}
        EngineInput::Skip(_) | EngineInput::Versions(_) | EngineInput::Raft(_) => {}
    }
}
