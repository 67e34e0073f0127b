//! The main loop of a replica.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use littleraft_engine::error::StopReason;
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{ApplyWork, Engine, EngineOutputs};

use super::{Background, Runtime};
use crate::clock;
use crate::lifecycle::{Job, Node, NodeInput, Running};

impl<M: RawStateMachine> Runtime<M> {
    /// Runs the node's engine until it stops, and then completes its requests and joins its
    /// workers.
    pub(crate) fn run_engine(self: &Arc<Self>, node: &mut Node<M>, background: Background<M>) {
        let running = node.running_mut().expect("engine should have started");
        let cluster = &background.cluster;
        // Each step has its own guard, because it runs user code, if only to drop a value.
        self.guard(|| {
            self.run_steps(running, &background)
                .unwrap_or_else(|it| self.fail(it))
        });
        self.guard(|| self.send_all(cluster, &running.engine, running.engine.stop_notices()));
        background.start(Job::RecordMembers);
        // Complete the pending requests first, because a worker may still be writing a large
        // snapshot.
        self.guard(|| node.stop_engine(node.stop_reason()));
        self.reject_queued();
        self.guard(|| drop(background));
    }

    fn run_steps(
        &self,
        running: &mut Running<M>,
        background: &Background<M>,
    ) -> Result<(), StopReason> {
        while let Some(inputs) = self.wait_for_inputs(running) {
            let now = clock::now();
            let mut outputs = running.step(now, inputs);
            self.dispatch(&mut running.engine, &mut outputs, background);
            let jobs = running.publish(now, outputs)?;
            jobs.into_iter().for_each(|job| background.start(job));
        }
        Ok(())
    }

    /// Waits for inputs or for the next deadline. Returns `None` once a worker has failed.
    fn wait_for_inputs(&self, running: &Running<M>) -> Option<VecDeque<NodeInput<M>>> {
        let now = clock::monotonic();
        let batch = running.batch_deadline(now);
        let deadline = batch.into_iter().chain(running.deadline()).min();
        let timeout = Duration::from_nanos(deadline.unwrap_or(u64::MAX).saturating_sub(now));
        match batch {
            Some(_) => self.inbox.take_when(timeout, NodeInput::is_urgent),
            None => self.inbox.take(timeout),
        }
    }

    /// Passes the I/O in the outputs to the responsible threads, without blocking.
    fn dispatch(
        &self,
        engine: &mut Engine<M>,
        outputs: &mut EngineOutputs<M>,
        background: &Background<M>,
    ) {
        let cluster = &background.cluster;
        self.send_all(cluster, engine, outputs.messages.drain(..));
        if let Some(write) = outputs.write.take() {
            self.log.push(write);
        }
        background.run_file_work(mem::take(&mut outputs.files));
        for work in outputs.apply.drain(..) {
            match work {
                ApplyWork::Read(_) => self.apply_work(work),
                work => self.apply.push(work),
            }
        }
    }
}
