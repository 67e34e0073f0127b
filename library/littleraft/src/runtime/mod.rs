//! The threads of a running replica, and the queues between them.
//!
//! ```text
//!   users, peers   ----> inbox ----> raft thread ----> peers
//!                          ^          |   |   |
//!                          |          |   |   +--> log thread    syncs and acknowledges entries
//!                          |          |   +------> apply thread  applies entries and serves reads
//!                          |          +----------> file jobs     old entries, incoming snapshots
//!                          |                            |
//!                          +---------- results ---------+
//! ```
//!
//! A single thread runs the Raft algorithm, so start reading at `raft_thread.rs`. It never blocks
//! on a disk, a socket or the state machine, so slow I/O cannot cause an election. Each snapshot
//! that is being saved, sent or staged has a temporary thread. Other blocking work runs on
//! threads that start on demand (see `background.rs`).
//!
//! Every queue is bounded. When the inbox is full, user requests are rejected and peer messages are
//! dropped. The same limit applies to reads that are waiting for the state machine. The other
//! queues hold the algorithm's output, which is bounded by the limits in
//! [`Config`](littleraft_core::Config) on uncommitted entries, entries in flight and batches being
//! applied.
//!
//! A panic or an error on any of these threads stops only this replica (see `stop.rs`).

mod background;
mod joining;
mod network;
mod pause;
mod queue;
mod raft_thread;
mod read_snapshot;
mod stop;
mod workers;

use std::io;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use littleraft_core::MemberId;
use littleraft_engine::error::{ReadError, StartError, StopReason};
use littleraft_engine::pending::{Pending, Responder};
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{Applier, ApplyWork, EngineInput, LogWork, Workers};

use crate::repair::MemberFileWriter;
use crate::status::shared::SharedStatus;

pub(crate) use self::background::Background;
use self::pause::Blocked;
use self::queue::{Limits, Queue};
use self::stop::lock;
pub(crate) use self::stop::panicked;
use crate::cancel::Cancellation;
use crate::job_queue::JobQueue;
use crate::latch::Latch;
use crate::transport::Cluster;

/// The settings of a runtime, and the state that it shares with the startup code.
pub(crate) struct RuntimeSettings {
    /// The default timeout of requests.
    pub(crate) timeout: std::time::Duration,
    /// The size of outgoing snapshot chunks.
    pub(crate) chunk_bytes: usize,
    /// Set when a stop is requested.
    pub(crate) stopping: Cancellation,
    #[cfg(feature = "testing")]
    pub(crate) partition: crate::partition::Partition,
}

/// The transport. It is shared between the Raft thread and the log thread, because the log thread
/// acknowledges entries directly after syncing them. Sending never blocks.
type SharedCluster = Arc<dyn Cluster>;

/// The limits on the items that callers and peers can add to each queue, such as the inputs in the
/// inbox and the stale reads in the apply thread's queue.
const EXTERNAL_LIMITS: Limits = Limits {
    max_count: 1 << 16,
    max_bytes: 64 << 20,
};

/// The state that is shared between a replica's threads and its handles.
///
/// The runtime lives as long as the handles. A repair closes its queues, and opens them again for a
/// new engine. It holds no reference to the storage, so that the storage can be reopened.
pub(crate) struct Runtime<M: RawStateMachine> {
    settings: RuntimeSettings,
    inbox: Queue<EngineInput<M>>,
    log: Queue<LogWork>,
    apply: Queue<ApplyWork<M>>,
    blocked: Mutex<Blocked>,
    pub(crate) status: Arc<SharedStatus>,
    /// A copy of the engine's routes, for the log thread and the transport.
    routes: Mutex<Vec<(MemberId, Arc<str>)>>,
    /// The transport's last error, which may explain why a join request gets no reply.
    transport_error: Mutex<Option<String>>,
    /// The threads that the Raft thread joins when the engine ends.
    workers: Mutex<Vec<JoinHandle<()>>>,
    /// Set when the engine has ended.
    cancellation: Cancellation,
    pub(crate) started: Latch<StartError>,
    /// Set when all threads have exited, and the storage and the transport are released.
    stopped: Latch<StopReason>,
}

impl<M: RawStateMachine> Runtime<M> {
    /// Returns a runtime that queues requests for its first engine.
    pub(crate) fn new(status: SharedStatus, settings: RuntimeSettings) -> Self {
        Self {
            settings,
            inbox: Queue::new(EXTERNAL_LIMITS),
            log: Queue::new(EXTERNAL_LIMITS),
            apply: Queue::new(EXTERNAL_LIMITS),
            blocked: Mutex::default(),
            status: Arc::new(status),
            routes: Mutex::default(),
            transport_error: Mutex::default(),
            workers: Mutex::default(),
            cancellation: Cancellation::default(),
            started: Latch::new(),
            stopped: Latch::new(),
        }
    }

    /// Clears all state of the previous engine, and accepts inputs for the next one.
    pub(crate) fn open(&self) {
        *lock(&self.blocked) = Blocked::default();
        self.cancellation.reset();
        self.log.open();
        self.apply.open();
        self.inbox.open();
        // A stop may have been requested while the inbox was closed.
        if self.settings.stopping.is_cancelled() {
            drop(self.stop());
        }
    }

    /// Starts the workers of a new engine.
    pub(crate) fn start(
        self: &Arc<Self>,
        workers: Workers<M>,
        cluster: SharedCluster,
        member_file: Option<MemberFileWriter>,
    ) -> io::Result<Background<M>> {
        let Workers {
            log,
            files,
            applier,
            snapshots,
        } = workers;
        let for_log = cluster.clone();
        self.spawn("raft-log", move |runtime| {
            workers::write_log(runtime, log, &for_log)
        })?;
        self.spawn("raft-apply", move |runtime| {
            workers::apply(runtime, applier, &snapshots)
        })
        .inspect_err(|_| self.end_workers())?;
        Ok(Background {
            runtime: self.clone(),
            cluster,
            files: Arc::new(files.into()),
            file_jobs: JobQueue::new("raft-files"),
            member_file: member_file.map(|writer| Arc::new(writer.into())),
        })
    }

    pub(crate) fn warn(&self, text: String) {
        self.status.observer.warn(text);
    }

    /// Runs `export` on the apply thread, between two batches.
    pub(crate) fn export<T: Send + 'static>(
        &self,
        export: impl FnOnce(&Applier<M>) -> Result<T, ReadError> + Send + 'static,
    ) -> Pending<T, ReadError> {
        let (answer, pending) = Responder::new();
        let export = move |applier: Result<&Applier<M>, _>| answer.send(applier.and_then(export));
        self.apply_work(ApplyWork::Export(Box::new(export)));
        pending
    }
}
