//! Runs the occasional blocking work of an engine, on threads that start on demand.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{EngineInput, FileWork, FileWorker};

use super::stop::lock;
use super::{Runtime, SharedCluster};
use crate::clock;
use crate::job_queue::{Job, JobQueue};
use crate::repair::MemberFileWriter;

/// The background work of one engine. Dropping it waits for the queued file operations.
pub(crate) struct Background<M: RawStateMachine> {
    pub(super) runtime: Arc<Runtime<M>>,
    pub(super) cluster: SharedCluster,
    pub(super) files: Arc<Mutex<FileWorker>>,
    pub(super) file_jobs: Arc<JobQueue>,
    pub(super) member_file: Option<Arc<Mutex<MemberFileWriter>>>,
}

impl<M: RawStateMachine> Background<M> {
    /// Reads old entries for a lagging follower, or stores chunks of an incoming snapshot.
    pub(super) fn run_file_work(&self, works: Vec<FileWork>) {
        self.file_jobs.push(works.into_iter().map(|work| -> Job {
            let (runtime, files) = (self.runtime.clone(), self.files.clone());
            Box::new(move || {
                if !runtime.cancellation.is_cancelled() {
                    runtime.guard(|| {
                        let inputs = lock(&files).run(work);
                        inputs.into_iter().for_each(|input| runtime.push(input));
                    });
                }
            })
        }));
    }

    /// Writes the member file on its own thread, so that a slow disk delays nothing else.
    pub(super) fn record_members(&self) {
        let Some(writer) = self.member_file.clone() else {
            return;
        };
        let started = self.runtime.spawn("raft-job", move |runtime| {
            let now = Duration::from_nanos(clock::now().wall);
            let is_written = lock(&writer).record(&runtime.status, now);
            runtime.push(EngineInput::MembersRecorded(is_written));
            Ok(())
        });
        if let Err(error) = started {
            let text = format!("cannot start a thread for the member file: {error}");
            self.runtime.warn(text);
            self.runtime.push(EngineInput::MembersRecorded(false));
        }
    }
}

impl<M: RawStateMachine> Drop for Background<M> {
    fn drop(&mut self) {
        self.file_jobs.finish();
    }
}
