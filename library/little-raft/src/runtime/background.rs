//! The timers and the occasional blocking work of a running replica.
//!
//! The Raft thread only decides when a job is due. Each kind of job has its own [`Worker`], so that
//! a long scan or an unresponsive peer does not delay a snapshot transfer.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use little_raft_engine::event::Event;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{FileWork, FileWorker, RecordingChunk, Scrubber};

use super::stop::lock;
use super::{RecordWriter, Runtime, member_file, scrub};
use crate::pool::{Job, Pool};
use crate::repair::{MemberFileWriter, RemotePeers};

/// The resolution of the timers, in nanoseconds.
const TICK: u64 = 100_000_000;
/// The interval at which a replica with an empty log checks its cluster, and at which a failed
/// write of the member file is retried.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which an incoming snapshot is considered abandoned if no chunk arrives. The
/// sender's own timeout is shorter.
const ABANDONED: Duration = Duration::from_secs(120);

/// The workers of one engine. Dropping them waits for their jobs.
pub(super) struct Background<M: RawStateMachine> {
    runtime: Arc<Runtime<M>>,
    files: Worker<M, FileWorker>,
    scrub: Worker<M, Scrubber>,
    /// The flight recorder's writer, and whether it has failed before.
    recorder: Option<Worker<M, (RecordWriter, bool)>>,
    member_file: Option<Worker<M, (MemberFileWriter, RemotePeers)>>,
    /// Whether the membership has changed since the last update of the member file was started.
    has_new_members: bool,
    /// Whether a member of another cluster has pinged this replica since the last check.
    has_foreign_peer: bool,
    last_chunk: Option<Instant>,
    next_tick: u64,
}

impl<M: RawStateMachine> Background<M> {
    pub(super) fn new(
        runtime: &Arc<Runtime<M>>,
        files: FileWorker,
        scrubber: Scrubber,
        recorder: Option<RecordWriter>,
        member_file: Option<(MemberFileWriter, RemotePeers)>,
    ) -> Self {
        let mut member_file =
            member_file.map(|it| Worker::new(runtime, Pool::serial("raft-member-file"), it));
        if let Some(worker) = &mut member_file {
            worker.push(|runtime, (writer, _)| {
                if let Some(repair) = writer.last_repair().filter(|it| it.ended.is_none()) {
                    runtime.observer.emit(&Event::Healing(repair));
                }
                member_file::update(runtime, writer);
            });
        }
        // Every heartbeat is recorded, so the recorder keeps its thread between jobs.
        let recorder_pool = Pool::new("raft-record", 1, Duration::from_secs(10));
        Self {
            runtime: runtime.clone(),
            files: Worker::new(runtime, Pool::serial("raft-files"), files),
            scrub: Worker::new(runtime, Pool::serial("raft-scrub"), scrubber),
            recorder: recorder.map(|it| Worker::new(runtime, recorder_pool, (it, false))),
            member_file,
            has_new_members: false,
            has_foreign_peer: false,
            last_chunk: None,
            next_tick: 0,
        }
    }

    /// Reads old entries for a lagging follower, or stores a chunk of an incoming snapshot.
    pub(super) fn run_file_work(&mut self, work: FileWork) {
        if matches!(work, FileWork::Chunk(..)) {
            self.last_chunk = Some(Instant::now());
        }
        self.files.push(|runtime, files| {
            if !runtime.cancellation.is_cancelled() {
                runtime.inbox.push(files.run(work));
            }
            if std::mem::take(&mut files.has_found_corruption) {
                runtime.needs_scan.store(true, Ordering::Relaxed);
            }
        });
    }

    /// Writes a chunk of the flight recording. Returns `false` if the disk cannot keep up.
    pub(super) fn record(&self, chunk: RecordingChunk) -> bool {
        let Some(recorder) = &self.recorder else {
            return false;
        };
        let bytes = chunk.bytes.len();
        let job = recorder.job(|runtime, (write, has_failed)| {
            if let Some(error) = write(chunk).err().filter(|_| !*has_failed) {
                *has_failed = true;
                let text =
                    format!("cannot write the flight recording, which will have gaps: {error}");
                runtime.observer.warn(text);
            }
        });
        recorder.pool.submit(bytes, job).is_ok()
    }

    pub(super) fn members_changed(&mut self) {
        self.has_new_members = true;
        self.poll_member_file();
    }

    /// Schedules a check whether the cluster at `address` is the right one for this replica.
    pub(super) fn check_foreign_peer(&mut self, address: String) {
        self.runtime.settings.bootstrap.foreign_peers.add(address);
        self.has_foreign_peer = true;
    }

    /// Records the stop reason, if it affects the next start.
    pub(super) fn engine_ended(&mut self) {
        let reason = self.runtime.status.stop_reason();
        if let Some((worker, reason)) = self.member_file.as_mut().zip(reason) {
            if self.has_new_members {
                worker.push(|runtime, (writer, _)| member_file::update(runtime, writer));
            }
            worker.push(move |_, (writer, _)| writer.stopped(&reason));
        }
    }

    /// Returns the monotonic time at which [`poll`](Self::poll) must be called.
    pub(super) fn deadline(&self) -> u64 {
        self.next_tick
    }

    /// Starts the jobs that are due.
    pub(super) fn poll(&mut self, now: u64) {
        if now < self.next_tick {
            return;
        }
        self.next_tick = now + TICK;
        let is_abandoned = |at: &mut Instant| at.elapsed() >= ABANDONED;
        if self.files.poll().is_some() && self.last_chunk.take_if(is_abandoned).is_some() {
            self.files.push(|_, files| files.pause_snapshot());
        }
        self.poll_scrub();
        self.poll_member_file();
    }

    fn poll_scrub(&mut self) {
        let (Some(healing), Some(idle)) = (&self.runtime.settings.healing, self.scrub.poll())
        else {
            return;
        };
        let is_requested = self.runtime.needs_scan.swap(false, Ordering::Relaxed);
        if is_requested || idle >= healing.options.scrub_interval {
            let healing = healing.clone();
            self.scrub
                .push(move |runtime, scrubber| scrub::run(runtime, scrubber, &healing));
        }
    }

    fn poll_member_file(&mut self) {
        let Some(worker) = &mut self.member_file else {
            return;
        };
        let Some(idle) = worker.poll() else { return };
        // The lock is free, because the worker is idle.
        let must_retry = idle >= PROBE_INTERVAL && lock(&worker.state).0.has_failed();
        if std::mem::take(&mut self.has_new_members) || must_retry {
            worker.push(|runtime, (writer, _)| member_file::update(runtime, writer));
        }
        let is_requested = std::mem::take(&mut self.has_foreign_peer);
        if is_requested || (idle >= PROBE_INTERVAL && self.runtime.status.get().last == 0) {
            worker.push(|runtime, (writer, peers)| {
                member_file::check_cluster(runtime, writer, peers)
            });
        }
    }
}

/// Runs jobs on a state `S`, in order. It has a thread only while it has jobs.
struct Worker<M: RawStateMachine, S> {
    runtime: Arc<Runtime<M>>,
    state: Arc<Mutex<S>>,
    pool: Arc<Pool>,
    /// The last time at which the worker is known to have had a job.
    busy_at: Instant,
}

impl<M: RawStateMachine, S: Send + 'static> Worker<M, S> {
    fn new(runtime: &Arc<Runtime<M>>, pool: Arc<Pool>, state: S) -> Self {
        Self {
            runtime: runtime.clone(),
            state: Arc::new(Mutex::new(state)),
            pool,
            busy_at: Instant::now(),
        }
    }

    fn push(&mut self, body: impl FnOnce(&Runtime<M>, &mut S) + Send + 'static) {
        self.busy_at = Instant::now();
        self.pool.push(self.job(body));
    }

    fn job(&self, body: impl FnOnce(&Runtime<M>, &mut S) + Send + 'static) -> Job {
        let (runtime, state) = (self.runtime.clone(), self.state.clone());
        Box::new(move || {
            runtime.guard(|| {
                body(&runtime, &mut lock(&state));
                Ok(())
            })
        })
    }

    /// Returns how long the worker has been idle, or `None` if it has a job.
    fn poll(&mut self) -> Option<Duration> {
        if self.pool.poll_idle() {
            return Some(self.busy_at.elapsed());
        }
        self.busy_at = Instant::now();
        None
    }
}

impl<M: RawStateMachine, S> Drop for Worker<M, S> {
    fn drop(&mut self) {
        self.pool.finish();
    }
}
