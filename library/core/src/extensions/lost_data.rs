//! Handles a replica that has lost entries after acknowledging them, which Raft assumes never
//! happens.
//!
//! # Lost entries
//!
//! If a data directory is restored from an old copy, or a disk loses synced writes, committed
//! entries may no longer be on a majority:
//!
//! ```text
//!   1   entries 1-9, all committed, leader
//!   2   entries 1-5, lagging
//!   3   entries 1-9, then restored from a copy with entries 1-5
//! ```
//!
//! If replica 1 failed now, the others could elect a leader that lacks entries 6-9. The leader
//! therefore sends each follower the index that the follower has acknowledged in this term. A
//! follower with a shorter log persists that position, and votes as if it still had the entries.
//!
//! # Divergence
//!
//! If the leader fails before replica 3 has received that index, the loss goes undetected, and
//! replica 2 may be elected and append another entry 6. Replica 1 then has the only copy of entries
//! 6-9, and must not truncate its log. It persists the divergence and stops participating in the
//! cluster, even after a restart. The same check applies to snapshots, whose metadata lists the
//! first entry of each recent term.

use core::iter;

use crate::figure2::leader::Progress;
use crate::figure2::server::Server;
use crate::message::AppendEntries;
use crate::{HardState, Index, LogId, MemberId, RaftEvent, SnapshotMeta};

/// The data loss that this replica has detected. See [`HardState`] for the fields.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct LostData {
    lost_up_to: Option<LogId>,
    diverged_at: Option<LogId>,
}

impl LostData {
    pub(crate) fn new(hard_state: &HardState) -> Self {
        Self { lost_up_to: hard_state.lost_up_to, diverged_at: hard_state.diverged_at }
    }

    /// Returns a hard state with only this extension's fields.
    pub(crate) fn hard_state(&self) -> HardState {
        HardState {
            lost_up_to: self.lost_up_to,
            diverged_at: self.diverged_at,
            ..HardState::default()
        }
    }

    /// Records the loss that a request reveals. Returns `false` if the logs have diverged.
    pub(crate) fn accept_request(&mut self, server: &mut Server, request: &AppendEntries) -> bool {
        let positions = request.entries.iter().map(|entry| entry.position);
        let is_consistent =
            self.accept_positions(server, iter::once(request.prev_log).chain(positions));
        if is_consistent {
            self.update_lost(server, request.acknowledged, request.leader_commit);
        }
        is_consistent
    }

    /// Records whether a snapshot has diverged from the committed entries. Returns `false` if so.
    pub(crate) fn accept_snapshot(&mut self, server: &mut Server, base: &SnapshotMeta) -> bool {
        // If the last committed entry matches, so do all earlier entries (Log Matching, Raft §5.3).
        let at_committed = base.position_at(server.commit_index);
        self.accept_positions(server, iter::once(base.position).chain(at_committed))
    }

    /// Records the first of the leader's positions that conflicts with a committed entry, and
    /// returns `true` if there is none.
    fn accept_positions(
        &mut self,
        server: &mut Server,
        mut positions: impl Iterator<Item = LogId>,
    ) -> bool {
        let committed = server.log.base_index()..=server.commit_index;
        let conflicts = |position: &LogId| {
            committed.contains(&position.index()) && !server.log.contains(*position)
        };
        let Some(position) = positions.find(conflicts) else {
            return true;
        };
        self.diverged_at = Some(position);
        server.disk.save_hard_state();
        false
    }

    /// Compares the log with the index that this replica has acknowledged to the current leader.
    ///
    /// The leader's next request corrects a forged index. It cannot lower the position at which
    /// this replica joined, because that was committed before the first acknowledgment.
    fn update_lost(
        &mut self,
        server: &mut Server,
        acknowledged: Option<Index>,
        leader_commit: Index,
    ) {
        let term = server.current_term;
        let by_this_leader = acknowledged.map(|index| LogId::from_parts(index, term));
        let is_superseded = |position: &LogId| {
            acknowledged.is_some() && position.term() == term && position.index() > leader_commit
        };
        let lost_up_to =
            by_this_leader.max(self.lost_up_to.filter(|position| !is_superseded(position)));
        let lost_up_to = lost_up_to.filter(|position| *position > server.log.last());
        if lost_up_to == self.lost_up_to {
            return;
        }
        self.lost_up_to = lost_up_to;
        server.disk.save_hard_state();
        if let Some(position) = lost_up_to {
            // The vote of this term may be lost too. Recording a vote for the leader is harmless.
            server.voted_for = server.voted_for.or(server.leader);
            server.report(RaftEvent::LostEntries(server.config.id.replica, position));
        }
    }

    /// Reports a divergence once it is durable.
    pub(crate) fn report_divergence(&self, server: &mut Server) {
        if let Some(position) = self.diverged_at
            && server.disk.is_hard_state_durable()
        {
            server.report(RaftEvent::ClusterLostEntries(position));
        }
    }

    pub(crate) fn has_diverged(&self) -> bool {
        self.diverged_at.is_some()
    }

    /// Returns the position of the last lost entry, or position zero if none was lost.
    pub(crate) fn lost_up_to(&self) -> LogId {
        self.lost_up_to.unwrap_or_default()
    }
}

/// What one follower has acknowledged to the leader. It is retained when the follower restarts.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Acknowledged {
    /// The highest acknowledged index among the entries of this term.
    index: Option<Index>,
    /// The follower's process id, according to its latest message.
    process: Option<u64>,
}

impl Acknowledged {
    /// Records an acknowledgment. The leader relies only on those from `term_start` on, because
    /// entries from earlier terms are not committed by counting replicas.
    pub(crate) fn record(&mut self, index: Index, term_start: Index) {
        if index >= term_start {
            self.index = self.index.max(Some(index));
        }
    }

    /// Records the sender of a message, and returns whether the follower has restarted.
    pub(crate) fn record_process(&mut self, process: u64) -> bool {
        let previous = self.process.replace(process);
        previous.is_some_and(|previous| previous != process)
    }

    pub(crate) fn process(&self) -> Option<u64> {
        self.process
    }

    pub(crate) fn index(&self) -> Option<Index> {
        self.index
    }
}

/// Emits an event if the `hint` of a rejection shows that a follower no longer has an entry that it
/// acknowledged in this term.
pub(crate) fn report_loss(server: &mut Server, id: MemberId, peer: &Progress, hint: LogId) {
    let index = peer.acknowledged.index.unwrap_or(Index::ZERO);
    let position = LogId::from_parts(index, server.current_term);
    if index > peer.match_index && position > hint {
        server.report(RaftEvent::LostEntries(id.replica, position));
    }
}
