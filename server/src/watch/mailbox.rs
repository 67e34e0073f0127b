//! Tracks which watches of a stream have pending events.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The pending events of a stream. A mailbox stores at most one revision per watch, regardless of
/// the number of writes.
pub struct Mailbox {
    /// The stream ID.
    pub stream: u64,
    due: Mutex<DueRevisions>,
    arrived: Notify,
}

/// A watch that has pending events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DueWatch {
    /// The watch ID.
    pub id: i64,
    /// The first unread revision.
    pub revision: i64,
}

/// Invariant: `revisions` and `by_revision` contain the same pairs.
#[derive(Default)]
struct DueRevisions {
    /// The first unread revision of each watch.
    revisions: BTreeMap<i64, i64>,
    /// The same pairs as (revision, watch).
    by_revision: BTreeSet<(i64, i64)>,
    /// The most recently served watch.
    last: i64,
}

impl DueRevisions {
    /// Takes the next watch in round-robin order.
    fn take(&mut self) -> Option<DueWatch> {
        let mut after = self.revisions.range((Excluded(self.last), Unbounded));
        let next = after.next().or_else(|| self.revisions.first_key_value());
        let (&id, &revision) = next?;
        self.remove(id);
        self.last = id;
        Some(DueWatch { id, revision })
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
    /// Creates an empty mailbox for the stream with this ID.
    pub fn new(stream: u64) -> Self {
        Self { stream, due: Mutex::default(), arrived: Notify::new() }
    }

    /// Records that a watch has events starting at `revision`.
    pub fn put(&self, watch: i64, revision: i64) {
        self.due.lock().put(watch, revision);
        self.arrived.notify_one();
    }

    /// Waits until a watch has pending events, and removes it from the mailbox.
    pub async fn take(&self) -> DueWatch {
        loop {
            if let Some(next) = self.due.lock().take() {
                return next;
            }
            self.arrived.notified().await;
        }
    }

    /// Removes a watch that has ended.
    pub fn remove(&self, watch: i64) {
        self.due.lock().remove(watch);
    }

    /// Returns whether a watch has pending events.
    pub fn has(&self, watch: i64) -> bool {
        self.due.lock().revisions.contains_key(&watch)
    }

    /// Returns the earliest unread revision across all watches, if any.
    pub fn first(&self) -> Option<i64> {
        let due = self.due.lock();
        due.by_revision.first().map(|(revision, _)| *revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_watch_does_not_starve_others() {
        let mailbox = Mailbox::new(0);
        for (watch, revision) in [(1, 10), (2, 20), (3, 31), (3, 30)] {
            mailbox.put(watch, revision);
        }
        let mut due = mailbox.due.lock();
        for (id, revision) in [(1, 10), (2, 20), (3, 30), (1, 11)] {
            assert_eq!(due.take(), Some(DueWatch { id, revision }));
            // The first watch always has more events.
            due.put(1, 11);
        }
    }

    #[test]
    fn first_revision_is_the_minimum_across_watches() {
        let mailbox = Mailbox::new(0);
        for (watch, revision, first) in [(1, 10, 10), (2, 20, 10), (2, 9, 9), (2, 30, 9)] {
            mailbox.put(watch, revision);
            assert_eq!(mailbox.first(), Some(first));
        }
        mailbox.remove(2);
        assert_eq!(mailbox.first(), Some(10));
        let due = mailbox.due.lock().take();
        assert_eq!(due.map(|due| (due.id, due.revision)), Some((1, 10)));
        assert_eq!(mailbox.first(), None);
    }
}
