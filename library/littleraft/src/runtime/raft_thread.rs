//! The main loop of a replica, and the entrances to its queues.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use littleraft_engine::error::{StopReason, Unavailable};
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{ApplyWork, Engine, EngineInput};

use super::queue::{Queue, Rejected};
use super::{Background, Runtime};
use crate::clock;
use crate::lifecycle::Node;

impl<M: RawStateMachine> Runtime<M> {
    /// Queues a user's input for the algorithm, or rejects it if the inbox is full or the replica
    /// has stopped.
    pub(crate) fn input(&self, input: EngineInput<M>) {
        let bytes = input.bytes();
        if let Err((input, cause)) = self.enqueue(&self.inbox, input, bytes) {
            input.reject(cause);
        }
    }

    /// Queues a user's work for the apply thread, or rejects it likewise.
    pub(crate) fn apply_work(&self, work: ApplyWork<M>) {
        if let Err((work, cause)) = self.enqueue(&self.apply, work, 0) {
            work.discard(cause);
        }
    }

    fn enqueue<T>(&self, queue: &Queue<T>, item: T, bytes: usize) -> Result<(), (T, Unavailable)> {
        queue.offer(item, bytes).map_err(|rejected| match rejected {
            Rejected::Full(item) => (item, Unavailable::Busy),
            Rejected::Closed(item) => (item, self.status.unavailable()),
        })
    }

    /// Queues an input from one of the replica's own threads.
    pub(crate) fn push(&self, input: EngineInput<M>) {
        self.inbox.push(input);
    }

    /// Runs the node's engine until it stops, and then completes its requests and joins its
    /// workers.
    pub(crate) fn run_engine(self: &Arc<Self>, node: &mut Node<M>, background: Background<M>) {
        let engine = node.engine_mut().expect("engine should have started");
        let cluster = &background.cluster;
        // Each step has its own guard, because it runs user code, if only to drop a value.
        self.guard(|| {
            self.run_steps(engine, &background)
                .unwrap_or_else(|it| self.fail(it))
        });
        self.guard(|| self.send_all(cluster, engine, engine.stop_notices()));
        background.record_members();
        // Complete the pending requests first, because a worker may still be writing a large
        // snapshot.
        self.guard(|| node.stop_engine(node.stop_reason()));
        self.reject_queued();
        self.guard(|| drop(background));
    }

    /// Steps the engine, and passes its outputs to the responsible threads without blocking.
    fn run_steps(
        &self,
        engine: &mut Engine<M>,
        background: &Background<M>,
    ) -> Result<(), StopReason> {
        while let Some(inputs) = self.wait_for_inputs(engine) {
            let outputs = engine.step(clock::now(), inputs);
            self.send_all(&background.cluster, engine, outputs.messages);
            if let Some(write) = outputs.write {
                self.log.push(write);
            }
            background.run_file_work(outputs.files);
            for work in outputs.apply {
                match work {
                    ApplyWork::Read(_) => self.apply_work(work),
                    work => self.apply.push(work),
                }
            }
            self.status.update(engine, &outputs.events);
            outputs.ended.wake_all();
            if let Some(reason) = outputs.stop {
                return Err(reason);
            }
            if outputs.record_members {
                background.record_members();
            }
        }
        Ok(())
    }

    /// Waits for inputs or for the next deadline. Returns `None` once a worker has failed.
    fn wait_for_inputs(&self, engine: &Engine<M>) -> Option<VecDeque<EngineInput<M>>> {
        let now = clock::monotonic();
        let batch = engine.batch_deadline(now);
        let deadline = batch.into_iter().chain(engine.deadline()).min();
        let timeout = Duration::from_nanos(deadline.unwrap_or(u64::MAX).saturating_sub(now));
        match batch {
            Some(_) => self.inbox.take_when(timeout, EngineInput::is_urgent),
            None => self.inbox.take(timeout),
        }
    }
}
