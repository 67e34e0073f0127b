//! Runs the occasional blocking work of an engine, on threads that start on demand.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{Corruption, FileWork, FileWorker};

use super::stop::lock;
use super::{Runtime, SharedCluster};
use crate::clock;
use crate::job_queue::{self, JobQueue};
use crate::lifecycle::{Job, NodeInput};
use crate::repair::MemberFileWriter;

/// The background work of one engine. Dropping it waits for the queued file operations.
pub(crate) struct Background<M: RawStateMachine> {
    runtime: Arc<Runtime<M>>,
    pub(super) cluster: SharedCluster,
    state: Arc<State>,
    files: Arc<JobQueue>,
}

struct State {
    files: Mutex<FileWorker>,
    member_file: Option<Mutex<MemberFileWriter>>,
}

impl<M: RawStateMachine> Background<M> {
    pub(super) fn new(
        runtime: &Arc<Runtime<M>>,
        cluster: SharedCluster,
        files: FileWorker,
        member_file: Option<MemberFileWriter>,
    ) -> Self {
        let state = State {
            files: Mutex::new(files),
            member_file: member_file.map(Mutex::new),
        };
        Self {
            runtime: runtime.clone(),
            cluster,
            state: Arc::new(state),
            files: JobQueue::new("raft-files"),
        }
    }

    /// Reads old entries for a lagging follower, or stores chunks of an incoming snapshot.
    pub(super) fn run_file_work(&self, works: Vec<FileWork>) {
        self.files.push(works.into_iter().map(|work| {
            self.guarded(|runtime, state| {
                let mut files = lock(&state.files);
                if !runtime.cancellation.is_cancelled() {
                    runtime.push(files.run(work));
                }
                if let Some(text) = files.corruption.take() {
                    runtime.push(NodeInput::Unreadable(Corruption::Log(text.to_string())));
                }
            })
        }));
    }

    /// Runs a job on its own thread, so that a slow disk delays nothing else.
    pub(super) fn start(&self, job: Job) {
        let state = self.state.clone();
        let started = self.runtime.spawn("raft-job", move |runtime| {
            runtime.push(NodeInput::Finished(job, state.run(job, runtime)));
            Ok(())
        });
        if let Err(error) = started {
            self.runtime
                .warn(format!("cannot start a thread for {job:?}: {error}"));
            self.runtime.push(NodeInput::Finished(job, false));
        }
    }

    fn guarded(&self, body: impl FnOnce(&Runtime<M>, &State) + Send + 'static) -> job_queue::Job {
        let (runtime, state) = (self.runtime.clone(), self.state.clone());
        Box::new(move || runtime.guard(|| body(&runtime, &state)))
    }
}

impl State {
    /// Runs a job, and returns whether its work is complete.
    fn run<M: RawStateMachine>(&self, job: Job, runtime: &Runtime<M>) -> bool {
        let status = &runtime.status;
        match (job, &self.member_file) {
            (Job::RecordMembers, Some(writer)) => {
                lock(writer).record(status, Duration::from_nanos(clock::now().wall))
            }
            (Job::RecordMembers, None) => true,
            (Job::PauseSnapshot, _) => {
                lock(&self.files).pause_snapshot();
                true
            }
        }
    }
}

impl<M: RawStateMachine> Drop for Background<M> {
    fn drop(&mut self) {
        self.files.finish();
    }
}
