//! The threads of a running replica, and the queues between them.
//!
//! ```text
//!   users, cluster ----> inbox ----> raft thread ----> cluster
//!                          ^          |   |   |
//!                          |          |   |   +--> log thread    one write, one flush for all that waits; acknowledges it
//!                          |          |   +------> apply thread  the state machine, and reads of it
//!                          |          +----------> file thread   old entries and snapshots for replicas that lag
//!                          |                            |
//!                          +------- what they did ------+
//! ```
//!
//! One thread runs the algorithm (`raft_thread.rs`: open it first). It never waits for a disk, a socket or the state
//! machine; so a slow one costs no election. Each snapshot that is saved, sent or staged has a thread of its own for that time.
//! Three more threads mostly sleep: they keep the record and the mark, and look for damage.
//!
//! Every queue has a bound (rule 12). Users and peers may put only so much into the inbox: beyond that, operations are
//! refused and messages lost. The same bound holds for reads that wait for the state machine. Otherwise queues hold what the algorithm hands out, which has bounds of its own
//! ([`Config`](little_raft_core::Config)): uncommitted entries, entries on their way, batches that are being applied.
//!
//! A panic or an error on any of these threads stops this replica, and no other: see `stop.rs`.

mod cancel;
mod downloads;
mod pause;
mod queue;
mod raft_thread;
mod read_snapshot;
mod repair;
mod scrub;
mod skipping;
pub(crate) mod staging;
mod stop;
mod workers;

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use little_raft_core::{Entry, Input, Message, ReplicaId};

use self::cancel::Cancellation;
use self::pause::Blocked;
use self::queue::{Limits, Queue, Refused};
use self::raft_thread::RaftThread;
use self::scrub::Scrub;
use self::stop::End;
pub(crate) use self::stop::panicked;
use crate::clock;
use crate::heal::keeper::MarkKeeper;
use crate::shared_status::{ApplierProgress, SharedStatus};
use crate::skip_notes::Notes;
use crate::transport::{Cluster, Deliver, Inbox};
use little_raft_engine::error::{
    self, MembersError, ProposeError, ReadError, StartError, StorageError,
};
use little_raft_engine::event::{Event, Observer};
use little_raft_engine::pending::{Answer, Pending};
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{
    Applier, ApplyWork, Begun, EngineInput, FileWork, LogWork, ReadTask, Recording,
};

/// Keeps a part of the replica's record. An error is no reason to stop.
pub(crate) type RecordKeeper = Box<dyn FnMut(Recording) -> io::Result<()> + Send>;

/// The keepers of the small files in a replica's data directory, as far as it has them.
pub(crate) struct Keepers {
    pub(crate) record: Option<RecordKeeper>,
    pub(crate) notes: Option<Notes>,
    pub(crate) mark: Option<MarkKeeper>,
}

/// Answers a request of a program outside of the group. Blocks until then, and gives `None` if the replica is gone.
type AnswersCallers = Box<dyn Fn(Bytes) -> Option<Bytes> + Send + Sync>;

/// The raft thread sends all messages but one: the log thread acknowledges what it has flushed. Sending doesn't block.
type SharedCluster = Arc<dyn Cluster>;

/// How much from outside may wait for the algorithm, and how many stale reads for the state machine.
const OUTSIDE: Limits = Limits {
    count_max: 1 << 16,
    bytes_max: 64 << 20,
};

/// The state that the threads of one replica share with each other and with its users.
///
/// It has no part of the storage. Users keep it after the end, and they may open the storage again by then.
pub(crate) struct Runtime<M: RawStateMachine> {
    inbox: Queue<EngineInput<M>>,
    log: Queue<LogWork>,
    apply: Queue<ApplyWork<M>>,
    files: Queue<FileWork>,
    record: Queue<Recording>,
    /// Tells the keeper of the mark that the members have changed.
    mark: Queue<()>,
    /// Asks for a look at all stored data, because a read has met damage.
    scrub: Queue<()>,
    blocked: Mutex<Blocked>,
    pub(crate) status: Arc<SharedStatus>,
    /// The version of the state machine, as its user has named it.
    pub(crate) version: String,
    downloads: downloads::Downloads,
    /// The size of the pieces in which snapshots are sent.
    piece_bytes: usize,
    observer: Observer,
    /// Answers programs outside of the group. It is set once the replica has a handle.
    callers: OnceLock<AnswersCallers>,
    /// All threads but the raft thread, which waits for them at its end.
    workers: Mutex<Vec<JoinHandle<()>>>,
    cancellation: Cancellation,
    end: End,
    /// Whether corruption leads to a repair instead of a stop.
    is_repairable: bool,
}

impl<M: RawStateMachine> Runtime<M> {
    /// Joins the cluster and starts all threads. Snapshots are sent in pieces of `piece_bytes`.
    pub(crate) fn start(
        begun: Begun<M>,
        mut cluster: SharedCluster,
        observer: Observer,
        piece_bytes: usize,
        keepers: Keepers,
    ) -> Result<Arc<Self>, StartError> {
        let Begun {
            mut engine,
            mut applier,
            log,
            mut files,
            reader,
            snapshots,
        } = begun;
        let Keepers {
            record,
            notes,
            mark,
        } = keepers;
        let scrub = mark.as_ref().map(|mark| Scrub {
            healing: mark.healing.clone(),
            log: reader,
            snapshots: snapshots.clone(),
        });
        applier.observer = Some(observer.clone());
        files.observer = Some(observer.clone());
        files.snapshots = staging::staged(snapshots.clone(), applier.machine());
        if record.is_some() {
            engine.record(clock::now());
        }
        let progress = ApplierProgress {
            applied: applier.shown(),
            last_matching_digest: applier.last_matching_digest(),
        };
        let runtime = Arc::new(Self {
            inbox: Queue::new(OUTSIDE),
            log: Queue::new(OUTSIDE),
            apply: Queue::new(OUTSIDE),
            files: Queue::new(OUTSIDE),
            record: Queue::new(OUTSIDE),
            mark: Queue::new(OUTSIDE),
            scrub: Queue::new(OUTSIDE),
            blocked: Mutex::default(),
            version: scrub
                .as_ref()
                .map_or_else(String::new, |scrub| scrub.healing.version.clone()),
            downloads: downloads::Downloads::new(),
            status: Arc::new(SharedStatus::new(
                engine.raft(),
                progress,
                engine.time_ahead(),
            )),
            piece_bytes,
            observer,
            callers: OnceLock::new(),
            workers: Mutex::default(),
            cancellation: Cancellation::default(),
            end: End::default(),
            is_repairable: mark.is_some(),
        });
        runtime
            .status
            .set_repair(mark.as_ref().and_then(MarkKeeper::last_repair));
        runtime.status.set_versions(applier.versions());
        let inbox = Inbox::new(runtime.clone());
        crate::transport::start(&mut cluster, inbox).map_err(StartError::Cluster)?;

        let raft_thread = RaftThread::new(runtime.clone(), engine, cluster.clone());
        let started = runtime
            .spawn("raft-log", move |runtime| workers::write_log(runtime, log, &cluster))
            .and_then(|()| {
                runtime.spawn("raft-apply", move |runtime| {
                    workers::apply(runtime, applier, &snapshots, notes.as_ref())
                })
            })
            .and_then(|()| runtime.spawn("raft-files", |runtime| workers::keep_files(runtime, files)))
            .and_then(|()| runtime.spawn_for("raft-record", record, workers::keep_record))
            .and_then(|()| runtime.spawn_for("raft-mark", mark, workers::keep_mark))
            .and_then(|()| runtime.spawn_for("raft-scrub", scrub, |runtime, scrub| scrub.run(runtime)))
            .and_then(|()| spawn(raft_thread));
        match started {
            Ok(()) => Ok(runtime),
            Err(error) => {
                runtime.end_workers();
                Err(StartError::Thread(error))
            }
        }
    }

    /// Has programs outside of the group answered like this.
    pub(crate) fn answer_callers(&self, answer: AnswersCallers) {
        let is_first = self.callers.set(answer).is_ok();
        assert!(is_first, "a replica has one handle");
    }

    /// Gives a user's input to the algorithm; it is refused if too much waits, or the replica has stopped.
    pub(crate) fn input(&self, mut input: EngineInput<M>) {
        let bytes = match &mut input {
            EngineInput::Propose(proposal) => {
                let is_heard = self.observer.has_listener();
                proposal.given_at = is_heard.then(clock::monotonic);
                proposal.payload.len()
            }
            EngineInput::Ask(question, _) => question.len(),
            _ => 0,
        };
        if let Err(refused) = self.inbox.offer(input, bytes) {
            refuse(refused, &self.status);
        }
    }

    /// Gives the request for a snapshot to the state machine's thread.
    pub(crate) fn take_snapshot(&self, answer: Answer<u64, ReadError>) {
        if let Err(Refused::Closed(work)) = self.apply.offer(ApplyWork::Snapshot(answer), 0) {
            self.discard([work]);
        }
    }

    /// Reads applied entries from `first` on. The result is empty if there are none yet.
    /// `select` turns them into the result.
    pub(crate) fn applied_entries<T: Send + 'static>(
        &self,
        first: u64,
        bytes_max: usize,
        select: fn(&Applier<M>, Vec<Entry>) -> T,
    ) -> Pending<T, ReadError> {
        // The storage may still have other entries at indices that are not durable.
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
        let answer = repair::Reply::new(answer, self.status.clone());
        let export = move |applier: &Applier<M>| answer.send(export(applier));
        // If the queue rejects the work, dropping it completes the request with an error.
        let _ = self.apply.offer(ApplyWork::Export(Box::new(export)), 0);
        pending
    }

    /// Gives a read to the state machine's thread. Refuses it if too many wait there.
    pub(crate) fn serve_read(&self, task: Box<dyn ReadTask<M>>) {
        let (refused, error) = match self.apply.offer(ApplyWork::Read(task), 0) {
            Ok(()) => return,
            Err(Refused::Full(work)) => (work, ReadError::Busy),
            Err(Refused::Closed(work)) => (work, repair::closed(&self.status)),
        };
        if let ApplyWork::Read(task) = refused {
            task.fail(error);
        }
    }
}

impl<M: RawStateMachine> Deliver for Runtime<M> {
    fn message(&self, message: Box<Message>) {
        let bytes = message.bytes();
        // A message may always be lost.
        let _ = self.inbox.offer(EngineInput::message(message), bytes);
    }

    fn unreachable(&self, peer: ReplicaId) {
        self.tell(&Event::Unreachable(peer));
        let input = Input::Unreachable(peer);
        let _ = self.inbox.offer(EngineInput::Raft(input), 0);
    }

    fn refused(&self, refused: error::Refused) {
        // It comes again as long as it is true.
        let _ = self.inbox.offer(EngineInput::Refused(refused), 0);
    }

    fn found(&self, peer: ReplicaId, address: &str) {
        // The next connection tells it again.
        let _ = self
            .inbox
            .offer(EngineInput::Found(peer, address.into()), 0);
    }

    fn call(&self, request: Bytes) -> Option<Bytes> {
        self.callers.get()?(request)
    }

    fn tell(&self, event: &Event) {
        // The user's part may panic. The cluster's threads can't stop the replica.
        let tell = || self.observer.tell(event);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(tell)) {
            self.fail(panicked(&*panic));
        }
    }
}

fn spawn<M: RawStateMachine>(raft_thread: RaftThread<M>) -> io::Result<()> {
    let thread = thread::Builder::new().name("raft".into());
    thread.spawn(move || raft_thread.run()).map(drop)
}

/// Ends the wait for an input that was not taken in: it changed nothing.
fn refuse<M: RawStateMachine>(refused: Refused<EngineInput<M>>, status: &SharedStatus) {
    let (input, propose, read, members) = match refused {
        Refused::Full(input) => (
            input,
            ProposeError::Busy,
            ReadError::Busy,
            MembersError::Busy,
        ),
        Refused::Closed(input) if status.is_repairing() => (
            input,
            ProposeError::Repairing,
            ReadError::Repairing,
            MembersError::Repairing,
        ),
        Refused::Closed(input) => (
            input,
            ProposeError::Stopped,
            ReadError::Stopped,
            MembersError::Stopped,
        ),
    };
    match input {
        EngineInput::Propose(proposal) => proposal.waiter.fail(propose),
        EngineInput::Read(task) | EngineInput::ReadAtLeast(_, task) => task.fail(read),
        EngineInput::Ask(_, answer) => answer.send(Err(read)),
        EngineInput::ChangeMembers(change) => change.answer.send(Err(members)),
        // Dropping the request answers that nobody took over.
        EngineInput::TransferLeadership(request) => drop(request),
        EngineInput::Applied(_) | EngineInput::SnapshotSaved(_) | EngineInput::PieceStored(_) => {}
        EngineInput::Reading(..) | EngineInput::Found(..) | EngineInput::Refused(_) => {}
        EngineInput::Skip(_) | EngineInput::Versions(_) | EngineInput::Raft(_) => {}
    }
}
