//! Group commit: while one batch of entries is being synced, the leader collects new proposals for
//! the next batch (thesis §10.2.2).
//!
//! Sending each proposal as it arrives would cost messages, fsyncs and thread wakeups, and the
//! proposal would still wait for the followers to finish their current fsync. The next batch starts
//! when the previous one is committed, or after twice the time that the leader took to sync it, so
//! that batches are still pipelined on a slow network. Proposals never wait on an idle leader.

use std::vec::Drain;

use littleraft_core::Input;

use crate::inputs::EngineInput;
use crate::raw::RawStateMachine;

/// The maximum time between two batches, in nanoseconds, so that a stalled disk does not hold up
/// proposals.
const DELAY_MAX: u64 = 5_000_000;
/// The number of proposals at which a batch is full.
const PROPOSALS_MAX: usize = 1024;
/// The size above which a command gains more from pipelining than from batching.
const COMMAND_BYTES_MAX: usize = 4 << 10;

/// The proposals that are waiting for the next batch.
pub(super) struct ProposalBatch<T> {
    proposals: Vec<T>,
    /// The monotonic time after which proposals no longer wait for the previous batch.
    deadline: u64,
    /// The monotonic time at which the previous batch was taken.
    taken_at: u64,
}

impl<T> Default for ProposalBatch<T> {
    fn default() -> Self {
        Self {
            proposals: Vec::new(),
            deadline: 0,
            taken_at: 0,
        }
    }
}

impl<T> ProposalBatch<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.proposals.is_empty()
    }

    pub(super) fn push(&mut self, proposal: T) {
        self.proposals.push(proposal);
    }

    /// Returns the time until which the batch may grow, or `None` if it is due.
    pub(super) fn open_until(&self, now: u64) -> Option<u64> {
        (now < self.deadline && self.proposals.len() < PROPOSALS_MAX).then_some(self.deadline)
    }

    /// Records that the previous batch is durable on the leader. The followers get as much time
    /// again to acknowledge it.
    pub(super) fn synced(&mut self, now: u64) {
        self.deadline = self.deadline.min(now + (now - self.taken_at));
    }

    /// Removes and returns all proposals. The next batch reuses the buffer.
    pub(super) fn take(&mut self, now: u64) -> Drain<'_, T> {
        if !self.proposals.is_empty() {
            (self.taken_at, self.deadline) = (now, now + DELAY_MAX);
        }
        self.proposals.drain(..)
    }
}

impl<M: RawStateMachine> EngineInput<M> {
    /// Returns whether the input cannot wait for the next batch.
    pub fn is_urgent(&self) -> bool {
        !matches!(self, Self::Propose(proposal) if proposal.payload.len() <= COMMAND_BYTES_MAX)
    }

    /// Returns whether the input may be handled before proposals that arrived earlier. A user's
    /// request may not, so that requests stay in order.
    pub(super) fn may_overtake(&self) -> bool {
        matches!(
            self,
            Self::Applied(_) | Self::Raft(Input::Message(_) | Input::Synced(_))
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an empty batch whose predecessor was taken at time 1,000.
    fn second_batch() -> ProposalBatch<u8> {
        let mut batch = ProposalBatch::default();
        batch.push(1);
        assert_eq!(batch.take(1000).as_slice(), [1]);
        batch
    }

    #[test]
    fn stalled_disk_delays_proposals_only_briefly() {
        let (mut batch, deadline) = (second_batch(), 1000 + DELAY_MAX);
        assert_eq!(batch.take(2000).next(), None);
        assert_eq!(batch.open_until(2000), Some(deadline));
        assert_eq!(batch.open_until(deadline), None);
    }

    #[test]
    fn slow_network_delays_proposals_by_at_most_two_syncs() {
        let mut batch = second_batch();
        batch.synced(1100);
        batch.synced(1150);
        assert_eq!(batch.open_until(1150), Some(1200));
    }

    #[test]
    fn full_batch_is_due() {
        let mut batch = second_batch();
        for _ in 0..PROPOSALS_MAX {
            assert!(batch.open_until(1000).is_some());
            batch.push(0);
        }
        assert_eq!(batch.open_until(1000), None);
    }
}
