//! Decides when an engine receives its inputs, and when its timers fire.

mod batching;
mod pause_detector;

use littleraft_core::Now;

use self::batching::Batch;
use self::pause_detector::PauseDetector;
use crate::engine::Engine;
use crate::inputs::EngineInput;
use crate::raw::RawStateMachine;

/// Passes inputs to an [`Engine`], with group commit. All times are on the monotonic clock.
pub struct Scheduler<M: RawStateMachine> {
    batch: Batch<EngineInput<M>>,
    pause_detector: PauseDetector,
    stepped_at: u64,
}

impl<M: RawStateMachine> Default for Scheduler<M> {
    fn default() -> Self {
        Self {
            batch: Batch::new(),
            pause_detector: PauseDetector::default(),
            stepped_at: 0,
        }
    }
}

impl<M: RawStateMachine> Scheduler<M> {
    /// Passes the inputs to the engine, except for proposals that wait for the next batch. The due
    /// timers fire last, because after a pause the inputs include heartbeats from the leader.
    pub fn step(
        &mut self,
        engine: &mut Engine<M>,
        now: Now,
        inputs: impl IntoIterator<Item = EngineInput<M>>,
    ) {
        self.stepped_at = now.monotonic;
        for input in inputs {
            if batching::may_wait(&input) {
                self.batch.push(input);
                continue;
            }
            if !batching::may_overtake(&input) {
                self.submit_batch(engine, now);
            }
            engine.step(now, input);
        }
        if engine.raft().durable() >= engine.raft().last().index {
            self.batch.synced(now.monotonic);
        }
        if self.batch_deadline(engine, now.monotonic).is_none() {
            self.submit_batch(engine, now);
        }
        if !self.pause_detector.must_defer(now, engine.raft()) {
            engine.wake(now);
        }
    }

    fn submit_batch(&mut self, engine: &mut Engine<M>, now: Now) {
        for proposal in self.batch.take(now.monotonic) {
            engine.step(now, proposal);
        }
    }

    /// Returns when [`step`](Self::step) must be called if no input arrives.
    pub fn deadline(&self, engine: &Engine<M>) -> Option<u64> {
        let timer = engine
            .deadline()
            .map(|at| at.max(self.pause_detector.deferred_until));
        if self.batch.is_empty() {
            return timer;
        }
        let batch = self
            .batch_deadline(engine, self.stepped_at)
            .unwrap_or(self.stepped_at);
        Some(timer.map_or(batch, |timer| timer.min(batch)))
    }

    /// Returns the time until which only [urgent](Self::is_urgent) inputs need to wake the driver.
    pub fn batch_deadline(&self, engine: &Engine<M>, now: u64) -> Option<u64> {
        self.batch
            .open_until(now)
            .filter(|_| batching::is_replicating(engine.raft()))
    }

    /// Returns whether an input cannot wait for the next batch.
    pub fn is_urgent(input: &EngineInput<M>) -> bool {
        !batching::may_wait(input)
    }

    /// Removes the proposals that the engine has not received.
    pub fn drain(&mut self) -> impl Iterator<Item = EngineInput<M>> {
        self.batch.take(self.stepped_at)
    }
}
