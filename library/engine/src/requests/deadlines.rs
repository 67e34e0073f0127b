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
    waits: BTreeMap<(u64, u64), Arc<dyn Expirable>>,
    count: u64,
    /// The number of requests that remained after the last pruning.
    pruned: usize,
}

impl Deadlines {
    /// Schedules `wait` to time out at `deadline`.
    pub(crate) fn add(&mut self, deadline: u64, wait: Arc<dyn Expirable>) {
        if self.waits.len() >= 2 * self.pruned.max(PRUNE_COUNT_MIN) {
            self.waits.retain(|_, wait| !wait.is_over());
            self.pruned = self.waits.len();
        }
        self.count += 1;
        self.waits.insert((deadline, self.count), wait);
    }

    /// Returns the earliest deadline.
    pub(crate) fn earliest(&self) -> Option<u64> {
        let first = self.waits.first_key_value();
        first.map(|((deadline, _), _)| *deadline)
    }

    /// Times out the requests that are due, and returns whether there were any.
    pub(crate) fn expire(&mut self, now: u64, ended: &mut Completions) -> bool {
        let later = self.waits.split_off(&(now + 1, 0));
        let due = std::mem::replace(&mut self.waits, later).into_values();
        let mut has_ended_one = false;
        for listener in due.filter_map(|wait| wait.expire()) {
            has_ended_one = true;
            ended.add(move || listener.wake());
        }
        has_ended_one
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ProposeError;
    use crate::pending::{Answer, Wait};

    #[test]
    fn completed_requests_are_pruned() {
        let mut deadlines = Deadlines::default();
        let (open, pending) = Answer::<u8, ProposeError>::new();
        deadlines.add(7, open.expirable());
        open.set_timeout_error(ProposeError::NoLeader);
        for deadline in 10..10_000 {
            let (answer, pending) = Answer::<u8, ProposeError>::new();
            deadlines.add(deadline, answer.expirable());
            answer.send(Ok(1));
            assert_eq!(pending.wait(), Ok(1));
            assert!(deadlines.waits.len() <= 2 * PRUNE_COUNT_MIN);
        }
        assert_eq!(deadlines.earliest(), Some(7));
        let mut ended = Completions::default();
        deadlines.expire(7, &mut ended);
        ended.wake_all();
        assert_eq!(pending.wait(), Err(ProposeError::NoLeader));
    }
}
