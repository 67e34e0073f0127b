//! The leader's view of a follower's log.
//!
//! ```text
//!             entries are sent                the logs match
//!     Probe ------------------> Paused ----------------------> Replicate
//!       ^                         |                               |
//!       +-------- rejected -------+--- rejected or unreachable ---+
//! ```
//!
//! If the next entry has been compacted, the follower receives a snapshot first.

use alloc::collections::VecDeque;

use crate::estimator::{Estimator, ROUND_TRIPS};
use crate::raft::Common;
use crate::{Config, MemberId};

/// The number of election timeouts after which replication without progress counts as stalled.
pub(crate) const STALL_TIMEOUTS: u64 = 5;
/// The lowest supported bandwidth to a follower, in bytes per second.
const BANDWIDTH_MIN: u64 = 16 << 10;
/// The round-trip time that [`Config::max_in_flight_messages`] is meant for, in nanoseconds.
const WINDOW_ROUND_TRIP: u64 = 20_000_000;

/// The replication progress of one follower (Raft Figure 2: `nextIndex` and `matchIndex`).
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Progress {
    /// The highest index known to be replicated and durable on the follower. It decreases only if
    /// the follower restarts or loses entries.
    pub(crate) match_index: u64,
    /// The highest index that the follower has acknowledged among the entries of this term. The
    /// value is retained when the follower restarts.
    pub(crate) acknowledged: Option<u64>,
    /// The follower's process id, according to its latest message.
    pub(crate) process: Option<u64>,
    /// The index of the next entry to send. Invariant: `match_index < next_index`.
    pub(crate) next_index: u64,
    pub(crate) state: ProgressState,
    /// The number of the most recent AppendEntries.
    pub(crate) last_request: u64,
    /// The value of `last_request` when `state` last changed.
    last_request_at_change: u64,
    /// The arrival time of the follower's latest reply.
    pub(crate) last_contact: u64,
    /// The send time of the most recent request that the follower has replied to.
    pub(crate) confirmed_at: u64,
    pub(crate) estimator: Estimator,
    /// See [`Stamp::allowance`](crate::message::Stamp::allowance).
    pub(crate) allowance: Estimator,
    /// When the oldest data in flight would arrive at the lowest supported bandwidth. A follower
    /// acknowledges only whole messages, so it is assumed to make progress until then.
    pub(crate) transfer_until: u64,
    /// When data was first lost since the follower last made progress. Data that must still be
    /// resent an election timeout later gets no transfer time, because the link may drop all large
    /// messages.
    pub(crate) lost_at: Option<u64>,
    /// The number of bytes that the follower has stored of the snapshot that it needs.
    pub(crate) snapshot_bytes: Option<u64>,
    /// The send time of the most recent request whose reply advanced `match_index`.
    pub(crate) advanced_at: Option<u64>,
    /// The time at which `match_index` last advanced or the follower reconnected.
    pub(crate) progress_at: u64,
    /// Whether the follower is eligible to lead, according to its latest reply.
    pub(crate) is_eligible_to_lead: bool,
    /// Whether it would be a slow leader, according to the same reply.
    pub(crate) is_slow: bool,
    /// The latest round of read confirmation that the follower has acknowledged.
    pub(crate) read_round: u64,
    /// The time at which the follower's lease promise expires, on the leader's clock.
    pub(crate) lease_until: u64,
    /// The index of the follower's latest forwarded proposal, or of the first entry of this term.
    /// As soon as this index is committed, the leader sends the new commit index to the follower.
    pub(crate) awaited_commit: u64,
    /// The last commit index sent to the follower.
    pub(crate) sent_committed: u64,
    /// The index up to which a witness may drop its entries.
    pub(crate) compact_to: u64,
    /// The first index that is being read from storage for the follower, or zero.
    pub(crate) fetching: u64,
    /// The last index and the size of each in-flight message with entries.
    in_flight: VecDeque<(u64, usize)>,
}

/// The replication mode for a follower.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) enum ProgressState {
    /// The leader has not yet found the last entry that both logs have in common. It sends one
    /// message and moves to `Paused`.
    #[default]
    Probe,
    /// The leader waits for a reply.
    Paused,
    /// The leader pipelines entries without waiting for replies.
    Replicate,
    /// The follower needs a snapshot at this index or later.
    Snapshot(u64),
}

impl Progress {
    pub(crate) fn new(last: u64, now: u64) -> Self {
        Self {
            next_index: last + 1,
            last_contact: now,
            confirmed_at: now,
            progress_at: now,
            lease_until: now,
            ..Self::default()
        }
    }

    /// Resets the progress, except for the acknowledged index and the measurements.
    pub(crate) fn restart(&mut self, last: u64) {
        *self = Self {
            acknowledged: self.acknowledged,
            estimator: self.estimator,
            last_contact: self.last_contact,
            ..Self::new(last, self.confirmed_at)
        };
    }

    /// Records a reply to a request that was `sent` at that time. Even a late reply is a contact.
    pub(crate) fn update_contact(&mut self, common: &Common, sent: u64) {
        let now = common.now.monotonic;
        if !self.is_in_contact(common) {
            // The follower has just reconnected, so give it time to make progress.
            (self.progress_at, self.lost_at) = (now, None);
        }
        self.estimator.skip_first_round_trip(now);
        // A reply that was overtaken has waited for the disk, and not for the network.
        if sent > self.confirmed_at {
            self.estimator.raise(now, sent, common.config.timing);
            self.estimator.lower(now, sent, sent - self.confirmed_at);
            let transfer = self.transfer_until.saturating_sub(now);
            let explained = self.estimator.estimate.min(transfer);
            self.allowance.adopt(explained, sent - self.confirmed_at);
            self.confirmed_at = sent;
        }
        self.last_contact = now;
    }

    /// Records that the follower has made progress, and that `bytes` are the next to arrive.
    pub(crate) fn update_transfer(&mut self, now: u64, bytes: usize) {
        (self.lost_at, self.transfer_until) = (None, now + transfer_time(bytes));
    }

    /// Records that the data in flight, if any, may have been lost.
    pub(crate) fn update_lost(&mut self, now: u64) {
        if self.is_in_flight() {
            self.lost_at.get_or_insert(now);
        }
        self.transfer_until = self.transfer_until.min(now);
    }

    pub(crate) fn become_probe(&mut self, next_index: u64) {
        self.next_index = next_index.max(self.match_index + 1);
        self.become_state(ProgressState::Probe);
    }

    pub(crate) fn become_paused(&mut self) {
        self.become_state(ProgressState::Paused);
    }

    pub(crate) fn become_snapshot(&mut self, index: u64) {
        self.become_state(ProgressState::Snapshot(index));
    }

    /// Changes the state and discards the record of in-flight messages, because some may have been
    /// lost.
    fn become_state(&mut self, state: ProgressState) {
        self.state = state;
        self.fetching = 0;
        self.snapshot_bytes = None;
        self.in_flight.clear();
        self.last_request_at_change = self.last_request;
    }

    /// Advances `match_index` after a successful reply.
    pub(crate) fn update_match_index(&mut self, common: &Common, index: u64) {
        let (now, base) = (common.now.monotonic, common.log.base().index);
        let has_advanced = index > self.match_index;
        self.match_index = self.match_index.max(index);
        self.next_index = self.next_index.max(self.match_index + 1);
        let needs_only_entries = match self.state {
            ProgressState::Probe | ProgressState::Paused => true,
            ProgressState::Replicate => false,
            ProgressState::Snapshot(needed) => self.match_index >= needed.max(base),
        };
        if needs_only_entries {
            // Do not resend the entries of a probe that may still be in transit.
            let probe = self
                .in_flight
                .pop_front()
                .filter(|_| now < self.transfer_until);
            self.become_state(ProgressState::Replicate);
            if let Some((last, _)) = probe {
                self.next_index = self.next_index.max(last + 1);
                self.in_flight.extend(probe);
            }
        }
        self.in_flight.retain(|(last, _)| *last > self.match_index);
        if has_advanced {
            self.update_transfer(now, self.in_flight.front().map_or(0, |(_, bytes)| *bytes));
        }
    }

    /// Records that entries up to `last` were sent.
    pub(crate) fn update_sent(&mut self, common: &Common, last: u64, bytes: usize) {
        let now = common.now.monotonic;
        let keeps_failing = self
            .lost_at
            .is_some_and(|at| now >= at + self.timeout(common));
        if self.in_flight.is_empty() && !keeps_failing {
            self.transfer_until = now + transfer_time(bytes);
        }
        self.in_flight.push_back((last, bytes));
        if let ProgressState::Replicate = self.state {
            self.next_index = last + 1;
        } else {
            self.state = ProgressState::Paused;
        }
    }

    /// Returns whether a rejection carries new information.
    ///
    /// When messages are reordered, the follower rejects several of them. Only the first rejection
    /// starts a probe. If every rejection started a probe, the leader would resend the same entries
    /// repeatedly, and the resent messages could be rejected as well.
    pub(crate) fn is_new_rejection(&self, request: u64, prev: u64) -> bool {
        let needs_snapshot = matches!(self.state, ProgressState::Snapshot(_));
        request > self.last_request_at_change && prev > self.match_index && !needs_snapshot
    }

    /// Returns whether flow control allows sending more entries.
    pub(crate) fn may_send(&self, config: &Config) -> bool {
        if self.fetching == self.next_index {
            return false;
        }
        match self.state {
            ProgressState::Probe => true,
            ProgressState::Replicate => {
                let bytes: usize = self.in_flight.iter().map(|(_, bytes)| bytes).sum();
                let scale = 1 + self.estimator.estimate / ROUND_TRIPS / WINDOW_ROUND_TRIP;
                let has_room = self.in_flight.len() / (scale as usize)
                    < config.max_in_flight_messages
                    && bytes < config.max_in_flight_bytes;
                has_room || self.in_flight.is_empty()
            }
            ProgressState::Paused | ProgressState::Snapshot(_) => false,
        }
    }

    /// Returns whether entries or a snapshot may be in flight, which would delay later messages.
    pub(crate) fn is_in_flight(&self) -> bool {
        match self.state {
            ProgressState::Probe => false,
            ProgressState::Replicate => self.match_index + 1 < self.next_index,
            ProgressState::Paused | ProgressState::Snapshot(_) => true,
        }
    }

    /// Returns whether the follower has replied within the last election timeout. A new leader
    /// initially treats every follower as being in contact.
    pub(crate) fn is_in_contact(&self, common: &Common) -> bool {
        let elapsed = common.now.monotonic.saturating_sub(self.last_contact);
        elapsed < self.timeout(common)
    }

    /// Returns whether the follower is in contact, or a transfer may explain its silence. A large
    /// message can fill a router's queue, which then drops the heartbeats.
    pub(crate) fn may_be_reachable(&self, common: &Common) -> bool {
        let limit = self.last_contact + STALL_TIMEOUTS * self.timeout(common);
        self.is_in_contact(common) || common.now.monotonic < self.transfer_until.min(limit)
    }

    /// Returns the follower's effective election timeout, in nanoseconds.
    pub(crate) fn timeout(&self, common: &Common) -> u64 {
        self.estimator.timeout(common.config.timing)
    }

    /// Returns the last time at which the follower may have been receiving data.
    pub(crate) fn receiving_at(&self) -> u64 {
        self.transfer_until.min(self.last_contact)
    }

    /// Returns whether the follower lacks entries and has made no progress for a long time.
    pub(crate) fn is_stalled(&self, common: &Common) -> bool {
        let since = self.progress_at.max(self.transfer_until);
        self.match_index < common.log.last().index
            && common.now.monotonic >= since + STALL_TIMEOUTS * self.timeout(common)
    }

    /// Returns whether this follower could become the next leader once it has caught up.
    pub(crate) fn could_take_over(&self, common: &Common, id: MemberId) -> bool {
        common.log.membership().may_lead(id)
            && self.is_eligible_to_lead
            && self.is_in_contact(common)
    }

    /// Returns whether the follower is in contact and has persisted all entries up to `index`.
    pub(crate) fn has_caught_up(&self, common: &Common, index: u64) -> bool {
        self.match_index >= index && self.is_in_contact(common)
    }
}

/// Returns the nanoseconds that `bytes` take at the lowest supported bandwidth.
pub(crate) fn transfer_time(bytes: usize) -> u64 {
    bytes as u64 * (1_000_000_000 / BANDWIDTH_MIN)
}
