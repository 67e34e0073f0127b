//! The leader's timers, which trigger digest comparisons and state machine wake-ups.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::{Codec, EntryKind, Input, Now, Proposal};

use super::Engine;
use crate::machine::digests::DigestCommand;
use crate::raw::RawStateMachine;
use crate::time::{after, is_due};

/// The delay between a member reconnecting and the digest comparison, so that one comparison can
/// cover several members.
const COMPARE_AFTER: Duration = Duration::from_millis(500);
/// The delay before a wake-up is proposed again. The retry is needed because the earlier proposal
/// may have been lost, and is delayed because that proposal may simply not have been applied yet.
const WAKE_AGAIN: Duration = Duration::from_millis(500);

/// The timers of a leader. They are discarded when its term ends.
pub(super) struct LeaderTimers {
    /// The time of the next digest comparison, or `None` if the state machine has no digest.
    digest_at: Option<u64>,
    /// Whether a member has reconnected since the last digest comparison. If so, the next
    /// comparison runs even if no entry has been applied in the meantime.
    has_member_back: bool,
    /// The last wake-up that was proposed.
    woken: Option<ProposedWake>,
}

#[derive(Clone, Copy)]
struct ProposedWake {
    cluster_time: u64,
    /// The monotonic time at which the wake-up may be proposed again.
    retry_at: u64,
}

impl LeaderTimers {
    /// Returns the monotonic time at which a wake-up for cluster time `at` is due. `ahead` is the
    /// offset of cluster time from the monotonic clock.
    fn wake_due(&self, at: Option<u64>, ahead: u64) -> Option<u64> {
        let at = at?;
        let again = self.woken.filter(|wake| wake.cluster_time == at);
        // The offset may be negative, in which case it has wrapped around.
        let due = (at as i128 - i128::from(ahead as i64)).clamp(0, i128::from(u64::MAX)) as u64;
        Some(due.max(again.map_or(0, |wake| wake.retry_at)))
    }
}

impl<M: RawStateMachine> Engine<M> {
    pub(super) fn start_leader_timers(&self, now: Now) -> LeaderTimers {
        let digest_at = after(now, self.config.digest_interval);
        LeaderTimers {
            digest_at: self.has_digests.then_some(digest_at),
            has_member_back: false,
            woken: None,
        }
    }

    /// Returns when [`fire_leader_timers`](Self::fire_leader_timers) should next be called.
    pub(super) fn leader_timers_due(&self) -> Option<u64> {
        let timers = self.leader_timers.as_ref()?;
        let next_deadline = timers.wake_due(self.applied.next_deadline, self.clock.ahead());
        timers.digest_at.into_iter().chain(next_deadline).min()
    }

    pub(super) fn fire_leader_timers(&mut self, now: Now) {
        let Some(mut timers) = self.leader_timers.take() else {
            return;
        };
        if is_due(timers.digest_at, now) {
            timers.digest_at = Some(after(now, self.config.digest_interval));
            if mem::take(&mut timers.has_member_back) || self.applied.is_comparison_due {
                self.propose_digest_comparison(now);
            }
        }
        let next_deadline = self.applied.next_deadline;
        if is_due(timers.wake_due(next_deadline, self.clock.ahead()), now) {
            timers.woken = next_deadline.map(|cluster_time| ProposedWake {
                cluster_time,
                retry_at: after(now, WAKE_AGAIN),
            });
            // The entry carries the current time to all replicas.
            self.propose_internal(now, EntryKind::Wake, Bytes::new());
        }
        self.leader_timers = Some(timers);
    }

    fn propose_digest_comparison(&mut self, now: Now) {
        let followers = self
            .raft
            .followers()
            .filter_map(|follower| follower.process);
        let processes = followers.chain([self.raft.config().process]).collect();
        self.propose_internal(
            now,
            EntryKind::Digest,
            DigestCommand::Take(processes).to_bytes(),
        );
    }

    /// Schedules a digest comparison, because a member that reconnects may have been restored from
    /// a copy of its data directory.
    pub(super) fn schedule_digest_comparison(&mut self, now: Now) {
        if let Some(timers) = self.leader_timers.as_mut().filter(|_| self.has_digests) {
            timers.has_member_back = true;
            timers.digest_at = timers.digest_at.map(|at| at.min(after(now, COMPARE_AFTER)));
        }
    }

    /// Proposes an internal entry without waiting for the outcome. If the proposal is lost, a later
    /// proposal replaces it.
    pub(super) fn propose_internal(&mut self, now: Now, kind: EntryKind, payload: Bytes) {
        let proposal = Proposal::new(kind, crc32c::crc32c(&payload), payload);
        let number = self.numbers.take();
        self.raft.step(now, Input::Propose { number, proposal });
    }
}
