//! Tracks writes through their stages by log index: batches for the observer, and single entries
//! for their stopwatches.

use std::collections::VecDeque;
use std::time::Duration;

use crate::event::Stage;
use crate::stopwatch::Stopwatch;

/// The maximum number of batches tracked per stage, which bounds memory if the state machine hangs.
const BATCHES_MAX: usize = 1_024;

/// The stages of an entry that is in the log.
const IN_LOG: [Stage; 3] = [Stage::Synced, Stage::Committed, Stage::Applied];

/// A batch or entry whose time in a stage is being measured.
enum Timer {
    /// A batch that entered the stage at this time.
    Batch(u64),
    Entry(Stopwatch),
}

/// The last index that has completed each stage.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reached {
    pub(crate) last: u64,
    pub(crate) durable: u64,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
}

/// The batches in flight.
#[derive(Default)]
pub(crate) struct Stages {
    /// The longest queueing time of a proposal since the last poll.
    queued: Option<u64>,
    term: u64,
    last: u64,
    /// The timers in each stage of [`IN_LOG`], ordered by their last index.
    waiting: [VecDeque<(u64, Timer)>; 3],
    /// Whether any entry has had a stopwatch.
    pub(crate) has_stopwatches: bool,
}

impl Stages {
    /// Records that the Raft core has accepted a proposal that was submitted at `submitted_at`.
    pub(crate) fn accepted(&mut self, now: u64, submitted_at: u64) {
        self.queued = self.queued.max(Some(now.saturating_sub(submitted_at)));
    }

    /// Tracks the entry that was just appended at `index`.
    pub(crate) fn follow(&mut self, now: u64, index: u64, stopwatch: &Stopwatch) {
        self.has_stopwatches = true;
        stopwatch.enter(Some(IN_LOG[0]), now);
        self.waiting[0].push_back((index, Timer::Entry(stopwatch.clone())));
    }

    /// Drops the timers of replaced entries, because a write to the log starts at `index`.
    pub(crate) fn truncate(&mut self, index: u64) {
        for waiting in &mut self.waiting {
            waiting.truncate(waiting.partition_point(|(last, _)| *last < index));
        }
    }

    /// Returns the stages that batches have completed since the last poll, in the current term.
    pub(crate) fn poll(
        &mut self,
        now: u64,
        (term, leads): (u64, bool),
        reached: Reached,
    ) -> Vec<(Stage, Duration)> {
        let queued = self
            .queued
            .take()
            .map(|time| (Stage::Queued, Duration::from_nanos(time)));
        let mut passed = Vec::from_iter(queued);
        if term != self.term {
            // The log may have been truncated by the new leader.
            for waiting in &mut self.waiting {
                waiting.retain(|(_, timer)| matches!(timer, Timer::Entry(_)));
            }
            (self.term, self.last) = (term, reached.last);
        }
        if reached.last > self.last {
            self.last = reached.last;
            enter(&mut self.waiting[0], reached.last, now);
        }
        let ends = [reached.durable, reached.committed, reached.applied];
        for (at, (stage, end)) in IN_LOG.into_iter().zip(ends).enumerate() {
            let (waiting, later) = self.waiting[at..]
                .split_first_mut()
                .expect("stage index should be in range");
            let count = waiting.partition_point(|(last, _)| *last <= end);
            let mut last_batch = None;
            for (last, timer) in waiting.drain(..count) {
                match timer {
                    Timer::Batch(since) => {
                        last_batch = Some(last);
                        // Only the leader reports the commit stage. A follower learns the commit
                        // index late, so its measurement would be misleading.
                        if leads || stage != Stage::Committed {
                            passed.push((stage, Duration::from_nanos(now.saturating_sub(since))));
                        }
                    }
                    Timer::Entry(stopwatch) => {
                        stopwatch.enter(Some(IN_LOG[at + 1]), now);
                        // The response ends the last stage.
                        if stage == Stage::Synced {
                            later[0].push_back((last, Timer::Entry(stopwatch)));
                        }
                    }
                }
            }
            if let (Some(last), Some(next)) = (last_batch, later.first_mut()) {
                enter(next, last, now);
            }
        }
        passed
    }
}

/// Adds a batch that ends at `last`. If the maximum number of batches is already being tracked, the
/// new batch is merged into the previous one.
fn enter(waiting: &mut VecDeque<(u64, Timer)>, last: u64, now: u64) {
    if waiting.len() < BATCHES_MAX {
        let at = waiting.partition_point(|(index, _)| *index <= last);
        waiting.insert(at, (last, Timer::Batch(now)));
    } else if let Some((end, Timer::Batch(_))) = waiting.back_mut() {
        *end = last;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn reached([last, durable, committed, applied]: [u64; 4]) -> Reached {
        Reached {
            last,
            durable,
            committed,
            applied,
        }
    }

    /// Returns the completed stages and their durations in nanoseconds, given the indices reached
    /// at each time.
    fn passed(leads: bool, polls: &[(u64, [u64; 4])]) -> Vec<(Stage, u64)> {
        let mut stages = Stages::default();
        stages.poll(0, (1, leads), reached([4; 4]));
        let times = polls
            .iter()
            .flat_map(|(now, indices)| stages.poll(*now, (1, leads), reached(*indices)));
        times
            .map(|(stage, time)| (stage, time.as_nanos() as u64))
            .collect()
    }

    #[test]
    fn stage_durations_add_up_to_the_latency() {
        use Stage::{Applied, Committed, Synced};
        let one = [
            (10, [6, 4, 4, 4]),
            (15, [6, 6, 4, 4]),
            (35, [6, 6, 6, 4]),
            (36, [6; 4]),
        ];
        assert_eq!(
            passed(true, &one),
            [(Synced, 5), (Committed, 20), (Applied, 1)]
        );
        assert_eq!(
            passed(false, &one),
            [(Synced, 5), (Applied, 1)],
            "a follower should not report the commit stage"
        );
        // The followers are faster than the local disk, and one sync covers two batches.
        let two = [
            (10, [6, 4, 4, 4]),
            (12, [7, 4, 7, 4]),
            (20, [7, 7, 7, 4]),
            (21, [7; 4]),
        ];
        let times = [(Synced, 10), (Synced, 8), (Committed, 0), (Applied, 1)];
        assert_eq!(passed(true, &two), times);
    }

    #[test]
    fn stuck_state_machine_uses_bounded_memory() {
        let mut stages = Stages::default();
        for index in 1..5_000 {
            stages.poll(index, (1, true), reached([index, index, index, 0]));
        }
        assert!(
            stages
                .waiting
                .iter()
                .all(|timers| timers.len() <= BATCHES_MAX)
        );
        let end = 4_999;
        let applied = stages.poll(end, (1, true), reached([end; 4]));
        assert_eq!(
            applied.len(),
            BATCHES_MAX,
            "excess batches should be merged into the last one"
        );
    }

    #[test]
    fn new_term_discards_tracked_batches() {
        let mut stages = Stages::default();
        stages.poll(0, (1, true), reached([9, 4, 4, 4]));
        stages.poll(1, (1, true), reached([12, 4, 4, 4]));
        assert!(stages.poll(2, (2, false), reached([5, 5, 5, 5])).is_empty());
        assert!(
            stages
                .poll(3, (2, false), reached([12, 5, 5, 5]))
                .is_empty()
        );
        let flushed = stages.poll(7, (2, false), reached([12, 12, 5, 5]));
        assert_eq!(flushed, [(Stage::Synced, Duration::from_nanos(4))]);
    }
}
