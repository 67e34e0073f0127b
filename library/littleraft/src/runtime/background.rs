//! Runs the occasional blocking work of an engine, on threads that start on demand.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{FileWork, FileWorker};
use littleraft_node::pool::{self, Pool};
use littleraft_node::{
    Bootstrap, Corruption, Job, MemberFileWriter, NodeInput, clock, others_form_majority,
};

use super::Runtime;
use super::stop::lock;
use crate::client::RemotePeers;

/// The background work of one engine. Dropping it waits for the queued file operations.
pub(crate) struct Background<M: RawStateMachine> {
    runtime: Arc<Runtime<M>>,
    pub(super) peers: RemotePeers,
    state: Arc<State>,
    files: Arc<Pool>,
}

struct State {
    files: Mutex<FileWorker>,
    member_file: Option<(Mutex<MemberFileWriter>, Bootstrap)>,
}

impl<M: RawStateMachine> Background<M> {
    pub(super) fn new(
        runtime: &Arc<Runtime<M>>,
        peers: RemotePeers,
        files: FileWorker,
        member_file: Option<(MemberFileWriter, Bootstrap)>,
    ) -> Self {
        let state = State {
            files: Mutex::new(files),
            member_file: member_file.map(|(writer, bootstrap)| (Mutex::new(writer), bootstrap)),
        };
        Self {
            runtime: runtime.clone(),
            peers,
            state: Arc::new(state),
            files: Pool::on_demand("raft-files", 1),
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

    /// Runs a job on its own thread, so that an unresponsive peer delays nothing else.
    pub(super) fn start(&self, job: Job) {
        let (state, peers) = (self.state.clone(), self.peers.clone());
        let started = self.runtime.spawn("raft-job", move |runtime| {
            runtime.push(NodeInput::Finished(job, state.run(job, runtime, &peers)));
            Ok(())
        });
        if let Err(error) = started {
            self.runtime
                .warn(format!("cannot start a thread for {job:?}: {error}"));
            self.runtime.push(NodeInput::Finished(job, false));
        }
    }

    fn guarded(&self, body: impl FnOnce(&Runtime<M>, &State) + Send + 'static) -> pool::Job {
        let (runtime, state) = (self.runtime.clone(), self.state.clone());
        Box::new(move || runtime.guard(|| body(&runtime, &state)))
    }
}

impl State {
    /// Runs a job, and returns whether its work is complete.
    fn run<M: RawStateMachine>(&self, job: Job, runtime: &Runtime<M>, peers: &RemotePeers) -> bool {
        let status = &runtime.status;
        match (job, &self.member_file) {
            (Job::RecordMembers, Some((writer, _))) => {
                lock(writer).record(status, Duration::from_nanos(clock::now().wall))
            }
            (Job::CheckCluster, Some((writer, bootstrap))) => {
                let writer = lock(writer);
                let probe = |to: &_| peers.probe(to, littleraft_node::SLOW_PROBE);
                let finding = bootstrap.check_cluster(&writer, &status.get(), probe);
                finding.into_iter().for_each(|input| runtime.push(input));
                status.get().last_index > 0
            }
            (Job::RecordMembers | Job::CheckCluster, None) => true,
            (Job::AwaitMajority, _) => others_form_majority(&status.get(), peers),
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
