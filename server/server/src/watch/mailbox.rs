//! The watches of one stream that have something to read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

/// Holds at most one revision a watch, however much is written.
pub struct Mailbox {
    /// The number of the stream.
    pub stream: u64,
    due: Mutex<Due>,
    arrived: Notify,
}

/// Invariant: `revisions` and `by_revision` say the same.
#[derive(Default)]
struct Due {
    /// The first revision to read, by watch.
    revisions: BTreeMap<i64, i64>,
    /// The same pairs as (revision, watch).
    by_revision: BTreeSet<(i64, i64)>,
    /// The watch whose turn it was last.
    last: i64,
}

impl Due {
    /// Takes the next watch after the last one, so that each gets its turn.
    fn take(&mut self) -> Option<(i64, i64)> {
        let mut after = self.revisions.range((Excluded(self.last), Unbounded));
        let next = after.next().or_else(|| self.revisions.first_key_value());
        let (&watch, &revision) = next?;
        self.remove(watch);
        self.last = watch;
        Some((watch, revision))
    }

    fn put(&mut self, watch: i64, revision: i64) {
        let before = self.revisions.get(&watch);
        if before.is_none_or(|before| revision < *before) {
            self.remove(watch);
            self.revisions.insert(watch, revision);
            self.by_revision.insert((revision, watch));
        }
    }

    fn remove(&mut self, watch: i64) {
        if let Some(revision) = self.revisions.remove(&watch) {
            self.by_revision.remove(&(revision, watch));
        }
    }
}

impl Mailbox {
    /// Creates an empty mailbox for the stream with this number.
    pub fn new(stream: u64) -> Self {
        Self {
            stream,
            due: Mutex::default(),
            arrived: Notify::new(),
        }
    }

    fn due(&self) -> MutexGuard<'_, Due> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a watch has events to read from `revision` on.
    pub fn put(&self, watch: i64, revision: i64) {
        self.due().put(watch, revision);
        self.arrived.notify_one();
    }

    /// Waits until a watch has events to read. Returns its id, and the first revision to read.
    pub async fn take(&self) -> (i64, i64) {
        loop {
            if let Some(next) = self.due().take() {
                return next;
            }
            self.arrived.notified().await;
        }
    }

    /// Forgets a watch that has ended.
    pub fn remove(&self, watch: i64) {
        self.due().remove(watch);
    }

    /// Returns whether a watch has something to read.
    pub fn has(&self, watch: i64) -> bool {
        self.due().revisions.contains_key(&watch)
    }

    /// Returns the first revision that a watch has to read, if there is one.
    pub fn first(&self) -> Option<i64> {
        let due = self.due();
        due.by_revision.first().map(|(revision, _)| *revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_with_much_to_read_lets_the_others_have_their_turn() {
        let mailbox = Mailbox::new(0);
        for (watch, revision) in [(1, 10), (2, 20), (3, 31), (3, 30)] {
            mailbox.put(watch, revision);
        }
        let mut due = mailbox.due();
        for expected in [(1, 10), (2, 20), (3, 30), (1, 11)] {
            assert_eq!(due.take(), Some(expected));
            // The first watch is never done.
            due.put(1, 11);
        }
    }

    #[test]
    fn the_first_revision_to_read_is_that_of_all_watches() {
        let mailbox = Mailbox::new(0);
        for (watch, revision, first) in [(1, 10, 10), (2, 20, 10), (2, 9, 9), (2, 30, 9)] {
            mailbox.put(watch, revision);
            assert_eq!(mailbox.first(), Some(first));
        }
        mailbox.remove(2);
        assert_eq!(mailbox.first(), Some(10));
        assert_eq!(mailbox.due().take(), Some((1, 10)));
        assert_eq!(mailbox.first(), None);
    }
}
