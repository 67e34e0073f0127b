//! The deadlines of all pending requests. Each request stores its own timeout error.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::pending::Expirable;
use crate::requests::completions::Completions;

/// The minimum size for pruning completed requests.
const PRUNE_COUNT_MIN: usize = 64;

/// Pending requests, ordered by deadline and then by arrival.
#[derive(Default)]
pub(crate) struct Deadlines {
    /// Requests that arrive together usually share a deadline. No list is empty.
    waits: BTreeMap<u64, Vec<Arc<dyn Expirable>>>,
    /// The number of requests in `waits`.
    count: usize,
    /// The number of requests that remained after the last pruning.
    pruned: usize,
}

impl Deadlines {
    /// Schedules `wait` to time out at `deadline`.
    pub(crate) fn add(&mut self, deadline: u64, wait: Arc<dyn Expirable>) {
        if self.count >= 2 * self.pruned.max(PRUNE_COUNT_MIN) {
            self.prune();
        }
        self.count += 1;
        self.waits.entry(deadline).or_default().push(wait);
    }

    /// Removes the completed requests.
    fn prune(&mut self) {
        self.waits.retain(|_, waits| {
            waits.retain(|wait| !wait.is_over());
            waits.shrink_to(2 * waits.len());
            !waits.is_empty()
        });
        self.count = self.waits.values().map(Vec::len).sum();
        self.pruned = self.count;
    }

    /// Returns the earliest deadline.
    pub(crate) fn earliest(&self) -> Option<u64> {
        self.waits.keys().next().copied()
    }

    /// Times out the requests that are due, and returns whether there were any.
    pub(crate) fn expire(&mut self, now: u64, ended: &mut Completions) -> bool {
        let later = self.waits.split_off(&(now + 1));
        let due = std::mem::replace(&mut self.waits, later);
        self.count -= due.values().map(Vec::len).sum::<usize>();
        let mut has_ended_one = false;
        for listener in due.into_values().flatten().filter_map(|wait| wait.expire()) {
            has_ended_one = true;
            ended.add(move || listener.wake());
        }
        has_ended_one
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{ProposeError, Unavailable};
    use crate::pending::{Responder, Wait};

    #[test]
    fn completed_requests_are_pruned() {
        let mut deadlines = Deadlines::default();
        let (open, pending) = Responder::<u8, ProposeError>::new();
        deadlines.add(7, open.expirable());
        open.set_timeout_error(Unavailable::NoLeader.into());
        for deadline in 10..10_000 {
            let (answer, pending) = Responder::<u8, ProposeError>::new();
            deadlines.add(deadline, answer.expirable());
            answer.send(Ok(1));
            assert_eq!(pending.wait(), Ok(1));
            assert!(deadlines.waits.len() <= 2 * PRUNE_COUNT_MIN);
        }
        assert_eq!(deadlines.earliest(), Some(7));
        let mut ended = Completions::default();
        deadlines.expire(7, &mut ended);
        ended.wake_all();
        assert_eq!(pending.wait(), Err(Unavailable::NoLeader.into()));
    }

    #[test]
    fn requests_with_the_same_deadline_are_pruned_individually() {
        let mut deadlines = Deadlines::default();
        let mut open = Vec::new();
        for number in 0..1000 {
            let (answer, pending) = Responder::<u8, ProposeError>::new();
            deadlines.add(7, answer.expirable());
            if number % 100 == 0 {
                open.push((answer, pending));
            } else {
                answer.send(Ok(1));
            }
            assert!(deadlines.waits[&7].len() <= 2 * PRUNE_COUNT_MIN);
        }
        let mut ended = Completions::default();
        assert!(!deadlines.expire(6, &mut ended));
        assert!(deadlines.expire(7, &mut ended));
        ended.wake_all();
        assert!(open.iter().all(|(_, pending)| pending.is_ready()));
        assert_eq!((deadlines.earliest(), deadlines.count), (None, 0));
    }
}
