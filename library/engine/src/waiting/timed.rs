//! The entries whose users have a stopwatch. They have a list of their own, so that all other commands pay nothing for them.

use little_raft_core::{Now, Position, Raft};

use crate::stopwatch::Stopwatch;

/// The timed entries that are in the log, until they are durable and committed.
#[derive(Default)]
pub(super) struct TimedEntries(Vec<(Position, Stopwatch)>);

impl TimedEntries {
    pub(super) fn add(&mut self, position: Position, stopwatch: Stopwatch) {
        self.0.push((position, stopwatch));
    }

    /// Tells each stopwatch how far its entry has come.
    pub(super) fn look(&mut self, now: Now, raft: &Raft) {
        self.0.retain(|(Position { index, term }, stopwatch)| {
            // Another leader's entry may have replaced it.
            if raft.term_at(*index) != Some(*term) {
                return false;
            }
            let (is_flushed, is_committed) = (*index <= raft.durable(), *index <= raft.committed());
            stopwatch.seen(now.monotonic, is_flushed, is_committed);
            !(is_flushed && is_committed)
        });
    }
}
