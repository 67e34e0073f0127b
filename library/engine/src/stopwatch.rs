//! The stages of a single command, for tracing.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::event::Stage;

/// Records when one command enters each [`Stage`]. `Replica::propose_timed` returns it.
#[derive(Clone, Debug)]
pub struct Stopwatch {
    /// The time of the proposal, on the monotonic clock.
    start: u64,
    stages: Arc<Mutex<Vec<(Option<Stage>, Duration)>>>,
}

impl Stopwatch {
    /// Starts in [`Stage::Queued`] at this time of the monotonic clock.
    #[doc(hidden)]
    pub fn start(start: u64) -> Self {
        let stages = Arc::new(Mutex::new(vec![(Some(Stage::Queued), Duration::ZERO)]));
        Self { start, stages }
    }

    /// Returns the stages that the latest attempt has entered so far. Each stage is paired with its
    /// start time, measured from when the command was proposed. The stage `None` represents the
    /// round trip to the leader, and ends when the entry is in the local log.
    pub fn stages(&self) -> Vec<(Option<Stage>, Duration)> {
        self.lock().clone()
    }

    /// Records the start of a stage. `None` starts a new attempt.
    pub(crate) fn enter(&self, stage: Option<Stage>, now: u64) {
        let mut stages = self.lock();
        if stage.is_none() {
            stages.truncate(1);
        }
        stages.push((stage, Duration::from_nanos(now.saturating_sub(self.start))));
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Option<Stage>, Duration)>> {
        self.stages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
