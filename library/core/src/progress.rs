//! The leader's knowledge about one follower's log.
//!
//! ```text
//!             entries are sent                the logs match
//!     Probe ------------------> Paused ----------------------> Replicate
//!       ^                         |                               |
//!       +-------- rejected -------+--- rejected or unreachable ---+
//! ```
//!
//! When the log no longer has the next entry, the follower gets a snapshot first.

use alloc::collections::VecDeque;

use crate::raft::Common;
use crate::{Config, ReplicaId, codec_enum, codec_struct};

/// The progress of one follower (Raft, figure 2: nextIndex and matchIndex).
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Progress {
    /// The follower's log equals the leader's up to this index, and is durable up to it. Only rises within a term.
    pub(crate) match_index: u64,
    /// The index up to which the follower has acknowledged entries of this term. It also outlives a restart of the follower.
    pub(crate) acknowledged: Option<u64>,
    /// The index of the next entry to send. Invariant: `match_index < next_index`.
    pub(crate) next_index: u64,
    pub(crate) state: ProgressState,
    /// The number of the newest AppendEntries.
    pub(crate) last_request: u64,
    /// The number of the newest AppendEntries when `state` last changed.
    last_request_at_change: u64,
    /// When the newest request that the follower has answered was sent (rule 6).
    pub(crate) last_contact: u64,
    /// When the newest request was sent whose reply raised `match_index`.
    pub(crate) advanced_at: Option<u64>,
    /// When the follower's log last matched further, or the follower came back.
    pub(crate) progress_at: u64,
    /// Whether the follower could lead, by its newest reply.
    pub(crate) is_able_to_lead: bool,
    /// The newest round of read confirmation that the follower has answered (rule 8).
    pub(crate) read_round: u64,
    /// The follower votes for no other candidate before this time, on the leader's clock (rule 8).
    pub(crate) lease_until: u64,
    /// The follower is told at once when this index is committed: that of its newest forwarded proposal, or the first of this term.
    pub(crate) awaited_commit: u64,
    /// The newest committed index that was sent.
    pub(crate) sent_committed: u64,
    /// A witness may drop its entries up to this index.
    pub(crate) compact_to: u64,
    /// The first index that is being read from storage for the follower, or zero.
    pub(crate) fetching: u64,
    /// The last index and the bytes of each message with entries that is on its way.
    in_flight: VecDeque<(u64, usize)>,
}

codec_struct! {
    Progress {
        match_index, acknowledged, next_index, state, last_request, last_request_at_change, last_contact, advanced_at, progress_at,
        is_able_to_lead, read_round, lease_until, awaited_commit, sent_committed, compact_to, fetching, in_flight
     }
}

/// How entries are sent to a follower.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) enum ProgressState {
    /// The leader doesn't know where the logs match. It sends one message, and then waits in `Paused`.
    #[default]
    Probe,
    /// The leader waits for a reply.
    Paused,
    /// The leader sends entries without waiting for replies.
    Replicate,
    /// The follower needs a snapshot of this index, or a later one.
    Snapshot(u64),
}

codec_enum! {
    ProgressState as "progress" { Probe = 0, Paused = 1, Replicate = 2, Snapshot(index) = 3 }
}

impl Progress {
    pub(crate) fn new(last: u64, now: u64) -> Self {
        Self {
            next_index: last + 1,
            last_contact: now,
            progress_at: now,
            lease_until: now,
            ..Self::default()
        }
    }

    /// Begins anew, with what the follower should still have.
    pub(crate) fn restart(&mut self, last: u64) {
        *self = Self {
            acknowledged: self.acknowledged,
            ..Self::new(last, self.last_contact)
        };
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

    /// Forgets the messages in flight, because some may be lost.
    fn become_state(&mut self, state: ProgressState) {
        self.state = state;
        self.fetching = 0;
        self.in_flight.clear();
        self.last_request_at_change = self.last_request;
    }

    /// Raises `match_index` after the follower has confirmed that its log matches. The leader's log begins after `base`.
    pub(crate) fn update_match_index(&mut self, index: u64, base: u64) {
        self.match_index = self.match_index.max(index);
        self.next_index = self.next_index.max(self.match_index + 1);
        let needs_only_entries = match self.state {
            ProgressState::Probe | ProgressState::Paused => true,
            ProgressState::Replicate => false,
            ProgressState::Snapshot(needed) => self.match_index >= needed.max(base),
        };
        if needs_only_entries {
            self.become_state(ProgressState::Replicate);
        }
        self.in_flight.retain(|(last, _)| *last > self.match_index);
    }

    /// Notes that entries up to `last` were sent.
    pub(crate) fn update_sent(&mut self, last: u64, bytes: usize) {
        if let ProgressState::Replicate = self.state {
            self.next_index = last + 1;
            self.in_flight.push_back((last, bytes));
        } else {
            self.state = ProgressState::Paused;
        }
    }

    /// Whether a rejection says anything new.
    ///
    /// If messages arrive in the wrong order, the follower rejects several of them. Only the first rejection starts a
    /// probe. Otherwise the leader would send the same entries after each of them, and those messages could be rejected
    /// too.
    pub(crate) fn is_new_rejection(&self, request: u64, prev: u64) -> bool {
        let needs_snapshot = matches!(self.state, ProgressState::Snapshot(_));
        request > self.last_request_at_change && prev > self.match_index && !needs_snapshot
    }

    /// Whether more entries may be sent now.
    pub(crate) fn may_send(&self, config: &Config) -> bool {
        if self.fetching == self.next_index {
            return false;
        }
        match self.state {
            ProgressState::Probe => true,
            ProgressState::Replicate => {
                let bytes: usize = self.in_flight.iter().map(|(_, bytes)| bytes).sum();
                let has_room = self.in_flight.len() < config.in_flight_messages_max
                    && bytes < config.in_flight_bytes_max;
                has_room || self.in_flight.is_empty()
            }
            ProgressState::Paused | ProgressState::Snapshot(_) => false,
        }
    }

    /// Whether entries or a snapshot may be on their way, and delay what is sent after them.
    pub(crate) fn is_in_flight(&self) -> bool {
        match self.state {
            ProgressState::Probe => false,
            ProgressState::Replicate => self.match_index + 1 < self.next_index,
            ProgressState::Paused | ProgressState::Snapshot(_) => true,
        }
    }

    /// Whether the follower has answered within an election timeout. A new leader takes that for granted.
    pub(crate) fn is_in_contact(&self, common: &Common) -> bool {
        let silence = common.now.monotonic.saturating_sub(self.last_contact);
        silence < common.config.timing.election_nanos()
    }

    /// Whether this follower, the replica `id`, could be the next leader once it has the whole log.
    pub(crate) fn could_take_over(&self, common: &Common, id: ReplicaId) -> bool {
        common.log.membership().may_lead(id) && self.is_able_to_lead && self.is_in_contact(common)
    }

    /// Whether the follower is in contact and has all entries up to `index` durably.
    pub(crate) fn has_caught_up(&self, common: &Common, index: u64) -> bool {
        self.match_index >= index && self.is_in_contact(common)
    }
}
