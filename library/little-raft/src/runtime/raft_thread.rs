//! The main loop of a replica.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use little_raft_core::{InstanceId, Now};

use super::background::Background;
use super::batching::{self, Batch};
use super::{Runtime, SharedCluster};
use crate::clock;
use little_raft_engine::error::StopReason;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{ApplyWork, Engine, EngineInput, EngineOutputs, PauseDetector, step_all};

/// The state of the Raft thread while an engine is running.
pub(crate) struct RaftThread<M: RawStateMachine> {
    runtime: Arc<Runtime<M>>,
    engine: Engine<M>,
    cluster: SharedCluster,
    background: Background<M>,
    /// The membership version that was last passed to the transport.
    members_version: u64,
    /// The instance id that was last passed to the member file.
    instance: Option<InstanceId>,
    pause_detector: PauseDetector,
    batch: Batch<EngineInput<M>>,
}

impl<M: RawStateMachine> RaftThread<M> {
    pub(super) fn new(
        runtime: Arc<Runtime<M>>,
        engine: Engine<M>,
        cluster: SharedCluster,
        background: Background<M>,
    ) -> Self {
        Self {
            runtime,
            engine,
            cluster,
            background,
            members_version: 0,
            instance: None,
            pause_detector: PauseDetector::default(),
            batch: Batch::new(),
        }
    }

    /// Runs the engine until it ends, and then completes its requests and joins its workers.
    pub(crate) fn run(mut self) {
        let runtime = self.runtime.clone();
        runtime.guard(|| self.run_algorithm());
        self.background.engine_ended();
        // Complete the pending requests first, because a worker may still be writing a large
        // snapshot. Each step has its own guard, because user code may panic when it is dropped.
        runtime.guard(|| {
            runtime.reject_inputs(self.batch.take(clock::monotonic()));
            let completions = if runtime.status.is_repairing() {
                self.engine.stop_for_repair()
            } else {
                self.engine
                    .stop(runtime.status.stop_reason() == Some(StopReason::Removed))
            };
            completions.wake_all();
            Ok(())
        });
        runtime.guard(|| {
            runtime.end_workers();
            drop(self.background);
            Ok(())
        });
    }

    fn run_algorithm(&mut self) -> Result<(), StopReason> {
        while let Some(inputs) = self.wait_for_inputs() {
            let now = clock::now();
            self.step(now, inputs);
            let outputs = self.engine.take_outputs(now);
            self.dispatch(outputs)?;
            self.background.poll(now.monotonic);
            if self.runtime.is_stop_due() {
                return Err(StopReason::Requested);
            }
        }
        Ok(())
    }

    /// Waits for inputs or for the next deadline. Returns `None` once the replica is stopping.
    fn wait_for_inputs(&self) -> Option<VecDeque<EngineInput<M>>> {
        let (inbox, now) = (&self.runtime.inbox, clock::monotonic());
        match self.batch_deadline(now) {
            Some(deadline) => {
                let timeout = self.time_left().min(Duration::from_nanos(deadline - now));
                inbox.take_when(timeout, |input| !batching::may_wait(input))
            }
            None if self.batch.is_empty() => inbox.take(self.time_left()),
            None => inbox.take(Duration::ZERO),
        }
    }

    /// Passes the inputs to the engine, except for proposals that wait for the next batch, and then
    /// fires the due timers.
    fn step(&mut self, now: Now, inputs: VecDeque<EngineInput<M>>) {
        for input in inputs {
            if batching::may_wait(&input) {
                self.batch.push(input);
                continue;
            }
            if !batching::may_overtake(&input) {
                for proposal in self.batch.take(now.monotonic) {
                    self.engine.step(now, proposal);
                }
            }
            self.engine.step(now, input);
        }
        let raft = self.engine.raft();
        if raft.durable() >= raft.last().index {
            self.batch.synced(now.monotonic);
        }
        let is_due = self.batch_deadline(now.monotonic).is_none();
        let due = is_due.then(|| self.batch.take(now.monotonic));
        let proposals = due.into_iter().flatten();
        step_all(&mut self.engine, &mut self.pause_detector, now, proposals);
    }

    /// Returns the time until which new proposals wait, or `None` if they do not wait.
    fn batch_deadline(&self, now: u64) -> Option<u64> {
        let deadline = self.batch.open_until(now);
        deadline.filter(|_| batching::is_replicating(self.engine.raft()))
    }

    fn time_left(&self) -> Duration {
        let wake_at = self
            .engine
            .deadline()
            .map(|at| at.max(self.pause_detector.deferred_until));
        let deadlines = wake_at.into_iter().chain(self.runtime.stop_by());
        let deadline = deadlines.fold(self.background.deadline(), u64::min);
        Duration::from_nanos(deadline.saturating_sub(clock::monotonic()))
    }

    /// Dispatches each output to the responsible thread, without blocking.
    fn dispatch(&mut self, outputs: EngineOutputs<M>) -> Result<(), StopReason> {
        let has_new_members = self.update_transport_members();
        let runtime = &self.runtime;
        for message in outputs.messages {
            self.cluster.send(message.to, message);
        }
        if let Some(write) = outputs.write {
            runtime.log.push(write);
        }
        for work in outputs.files {
            self.background.run_file_work(work);
        }
        for work in outputs.apply {
            match work {
                ApplyWork::Read(task) => runtime.serve_read(task),
                work => runtime.apply.push(work),
            }
        }
        if outputs
            .record
            .is_some_and(|chunk| !self.background.record(chunk))
        {
            self.engine.lose_record(clock::now());
        }
        let engine = &self.engine;
        runtime
            .status
            .update(engine.raft(), engine.rejected_by(), engine.time_ahead());
        let instance = engine.raft().instance();
        let has_new_instance = std::mem::replace(&mut self.instance, instance) != instance;
        if has_new_members || has_new_instance {
            self.background.members_changed();
        }
        for event in &outputs.events {
            if runtime.status.record(event) {
                runtime.observer.emit(event);
            }
        }
        outputs.ended.wake_all();
        outputs.stop.map_or(Ok(()), Err)
    }

    /// Passes the membership to the transport if the membership has changed, and returns `true` in
    /// that case. This method must be called before any message is sent to a new member.
    fn update_transport_members(&mut self) -> bool {
        let membership = self.engine.raft().membership();
        let has_changed = self.members_version != membership.version;
        if has_changed {
            self.members_version = membership.version;
            self.cluster.members_changed(&membership.members);
        }
        has_changed
    }
}
