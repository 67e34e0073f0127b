//! Proposals that wait for a leader, in order of arrival.

use std::collections::VecDeque;

use crate::engine::config::EngineConfig;
use crate::engine::waiting::proposals::Proposal;
use crate::error::Bound;

/// Invariant: `bytes` and `deadline` are those of all in `waiting`; the deadline may be earlier.
pub(in crate::engine) struct Parked<R> {
    waiting: VecDeque<Proposal<R>>,
    bytes: usize,
    deadline: u64,
}

impl<R> Parked<R> {
    pub(in crate::engine) fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            bytes: 0,
            deadline: u64::MAX,
        }
    }

    /// Whether there is room for this proposal.
    pub(in crate::engine) fn check_room(
        &self,
        proposal: &Proposal<R>,
        config: &EngineConfig,
    ) -> Result<(), Bound> {
        let (count_max, bytes_max) = (config.parked_count_max, config.parked_bytes_max);
        if self.waiting.len() >= count_max {
            return Err(Bound::Count(count_max));
        }
        match self.bytes + proposal.payload.len() > bytes_max {
            true => Err(Bound::Bytes(bytes_max)),
            false => Ok(()),
        }
    }

    pub(in crate::engine) fn add(&mut self, proposal: Proposal<R>) {
        self.bytes += proposal.payload.len();
        self.deadline = self.deadline.min(proposal.deadline);
        self.waiting.push_back(proposal);
    }

    /// All of them, to be asked about, given up, or added again.
    pub(in crate::engine) fn take(&mut self) -> VecDeque<Proposal<R>> {
        std::mem::replace(self, Self::new()).waiting
    }

    /// No time of theirs is over before this.
    pub(in crate::engine) fn deadline(&self) -> u64 {
        self.deadline
    }

    pub(in crate::engine) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(in crate::engine) fn len(&self) -> usize {
        self.waiting.len()
    }
}
