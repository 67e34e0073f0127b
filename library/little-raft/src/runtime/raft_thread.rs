//! The main loop of a replica.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use little_raft_core::InstanceId;

use super::background::Background;
use super::{Runtime, SharedCluster};
use crate::clock;
use little_raft_engine::error::StopReason;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{ApplyWork, Engine, EngineInput, EngineOutputs, Scheduler};

/// The state of the Raft thread while an engine is running.
pub(crate) struct RaftThread<M: RawStateMachine> {
    runtime: Arc<Runtime<M>>,
    engine: Engine<M>,
    cluster: SharedCluster,
    background: Background<M>,
    /// The membership version and the instance id that were last passed to the member file.
    recorded: (u64, Option<InstanceId>),
    scheduler: Scheduler<M>,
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
            recorded: (0, None),
            scheduler: Scheduler::default(),
        }
    }

    /// Runs the engine until it ends, and then completes its requests and joins its workers.
    pub(crate) fn run(mut self) {
        let runtime = self.runtime.clone();
        runtime.guard(|| self.run_algorithm());
        runtime.guard(|| {
            runtime.send_all(&self.cluster, &self.engine, self.engine.stop_notices());
            Ok(())
        });
        self.background.engine_ended();
        // Complete the pending requests first, because a worker may still be writing a large
        // snapshot. Each step has its own guard, because user code may panic when it is dropped.
        runtime.guard(|| {
            runtime.reject_inputs(self.scheduler.drain());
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
            self.scheduler.step(&mut self.engine, now, inputs);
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
        let batch = self.scheduler.batch_deadline(&self.engine, now);
        let deadlines = [
            batch,
            self.scheduler.deadline(&self.engine),
            self.runtime.stop_by(),
        ];
        let deadline = deadlines
            .into_iter()
            .flatten()
            .fold(self.background.deadline(), u64::min);
        let timeout = Duration::from_nanos(deadline.saturating_sub(now));
        match batch {
            Some(_) => inbox.take_when(timeout, Scheduler::is_urgent),
            None => inbox.take(timeout),
        }
    }

    /// Dispatches each output to the responsible thread, without blocking.
    fn dispatch(&mut self, outputs: EngineOutputs<M>) -> Result<(), StopReason> {
        let runtime = &self.runtime;
        runtime.send_all(&self.cluster, &self.engine, outputs.messages);
        for address in outputs.foreign_peers {
            self.background.check_foreign_peer(address);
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
        let latest = (engine.raft().membership().version, engine.raft().instance());
        if std::mem::replace(&mut self.recorded, latest) != latest {
            self.background.members_changed();
        }
        outputs.events.iter().for_each(|event| runtime.emit(event));
        outputs.ended.wake_all();
        outputs.stop.map_or(Ok(()), Err)
    }
}
