//! The follower's side of log replication (Raft §5.3). The leader's side is in `replication.rs`.
//!
//! A follower acknowledges entries only after they are durable.

use alloc::sync::Arc;
use core::iter;

use crate::config::nanos;
use crate::message::{AppendEntries, AppendEntriesReply, AppendOutcome, Body, Heartbeat, Stamp};
use crate::raft::Common;
use crate::{Entry, EntryKind, LogId, MemberId};

/// A follower's replication state for the current term. A pre-candidate keeps this state, because
/// its term has not changed.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct FollowerState {
    /// The stamp of the most recent request.
    pub(crate) last_request: Stamp,
    /// The highest index at which this log is known to match the leader's.
    pub(crate) verified: u64,
    /// The leader's commit index.
    pub(crate) leader_committed: u64,
    /// The highest index that this follower has acknowledged, or will acknowledge when the pending
    /// sync completes.
    acknowledged: u64,
    /// Whether an AppendEntries needs a reply, even if there is nothing new to acknowledge.
    is_reply_due: bool,
    /// Whether a heartbeat needs a reply.
    is_heartbeat_reply_due: bool,
}

impl FollowerState {
    /// Returns whether this replica has ever received a request from a leader in this term.
    pub(crate) fn has_leader(&self) -> bool {
        self.last_request > Stamp::default()
    }
}

impl Common {
    /// Handles an AppendEntries RPC from the current term (Raft Figure 2). The reply is sent by
    /// [`acknowledge`](Self::acknowledge), or by
    /// [`prepare_acknowledgement`](Self::prepare_acknowledgement) if entries must be synced first.
    ///
    /// # Errors
    ///
    /// Returns the leader's position if it conflicts with a committed entry (see `divergence.rs`).
    pub(crate) fn handle_append_entries(
        &mut self,
        from: MemberId,
        append: AppendEntries,
    ) -> Result<(), LogId> {
        if !is_well_formed(append.prev, &append.entries, self.term) {
            return Ok(());
        }
        let positions = append.entries.iter().map(|entry| entry.position);
        let mut positions = iter::once(append.prev).chain(positions);
        if let Some(at) = positions.find(|at| self.contradicts(*at)) {
            return Err(at);
        }
        self.update_lost(append.acknowledged, append.committed);
        // The consistency check. Committed entries always match the leader's, even if they have
        // been compacted (Leader Completeness, Raft §5.4).
        let prev = append.prev.index;
        if prev > self.committed && !self.log.contains(append.prev) {
            let hint = self.log.find_conflict_by_term(append.prev);
            let outcome = AppendOutcome::Rejected { prev, hint };
            self.send(from, self.reply(append.stamp, 0, outcome));
            return Ok(());
        }
        let is_empty = append.entries.is_empty();
        let matched = self.merge_entries(prev, append.entries).max(self.committed);
        let follower = &mut self.follower;
        // Reply immediately if there is nothing to sync, or if the leader needs the reply to
        // confirm pending reads. Otherwise, reply after the sync.
        let is_durable = is_empty || matched <= self.log.durable();
        let has_new_round = append.stamp.round > follower.last_request.round;
        follower.is_reply_due |= is_durable || has_new_round;
        follower.last_request = follower.last_request.max(append.stamp);
        follower.verified = follower.verified.max(matched);
        self.update_committed(append.committed);
        self.compact_if_witness(append.compact_to);
        Ok(())
    }

    pub(crate) fn handle_heartbeat(&mut self, heartbeat: Heartbeat) {
        let follower = &mut self.follower;
        follower.is_heartbeat_reply_due = true;
        follower.last_request = follower.last_request.max(heartbeat.stamp);
        self.update_committed(heartbeat.committed);
    }

    /// Advances the commit index to the leader's, but not past the last entry that is known to
    /// match the leader's log.
    pub(crate) fn update_committed(&mut self, leader_committed: u64) {
        let follower = &mut self.follower;
        follower.leader_committed = follower.leader_committed.max(leader_committed);
        let committed = follower.leader_committed.min(follower.verified);
        self.committed = self.committed.max(committed);
    }

    /// Records that the log matches the leader's up to the committed `index`.
    pub(crate) fn verify(&mut self, index: u64) {
        self.follower.verified = self.follower.verified.max(index);
        self.follower.is_reply_due = true;
        self.update_committed(index);
    }

    // ANCHOR: merge
    /// Appends the entries that are not yet in the log, after deleting any conflicting entry and
    /// all that follow it (Raft Figure 2, steps 3 and 4).
    ///
    /// Returns the index up to which the log matches the leader's. Entries that conflict with
    /// committed entries are ignored, because no correct leader sends them.
    pub(crate) fn merge_entries(&mut self, prev: u64, entries: Arc<[Entry]>) -> u64 {
        let (committed, log) = (self.committed, &self.log);
        let is_known =
            |entry: &&Entry| entry.position.index <= committed || log.contains(entry.position);
        let known = entries.iter().take_while(is_known).count();
        let matched = prev + known as u64;
        let Some(first_new) = entries.get(known) else {
            return matched;
        };
        if log.term_at(matched) > Some(first_new.position.term) {
            // The preceding entries conflict with committed entries.
            return matched;
        }
        if matched < log.last().index {
            self.truncate_log(matched + 1);
        }
        let last = prev + entries.len() as u64;
        let new = if known == 0 {
            entries
        } else {
            entries[known..].into()
        };
        self.append_entries(new);
        last
    }
    // ANCHOR_END: merge

    /// Removes the entry at `index` and all later entries, and reverts any membership change among
    /// them.
    fn truncate_log(&mut self, index: u64) {
        self.log.truncate(index);
        // Verified entries are only removed if a term has two leaders, which never happens in a
        // correct cluster.
        self.follower.verified = self.follower.verified.min(index - 1);
    }

    /// Sends the pending reply, if any. One reply covers all requests since the previous reply.
    ///
    /// The reply acknowledges only entries that are both verified and durable, and is not sent
    /// until the term is durable.
    pub(crate) fn acknowledge(&mut self) {
        let Some(leader) = self.leader else { return };
        let matched = self.log.durable().min(self.follower.verified);
        let follower = &mut self.follower;
        let is_about_log = follower.is_reply_due || matched > follower.acknowledged;
        let is_due = is_about_log || follower.is_heartbeat_reply_due;
        if !is_due || !self.disk.is_hard_state_durable() {
            return;
        }
        let outcome = if is_about_log {
            AppendOutcome::Matched(matched)
        } else {
            AppendOutcome::Heartbeat
        };
        follower.acknowledged = follower.acknowledged.max(matched);
        follower.is_reply_due = false;
        follower.is_heartbeat_reply_due = false;
        let reply = self.reply_to_last_request(outcome);
        self.send(leader, reply);
    }

    /// Prepares the acknowledgment for the next write, so that the disk thread can send it right
    /// after the sync.
    ///
    /// The acknowledgment remains valid even if this replica enters a later term before the sync
    /// completes. The entries were already in the log when the replica voted in the later term, so
    /// the acknowledgment is equivalent to an earlier reply that the network delayed. Therefore, if
    /// the acknowledgment causes the entries to be committed, every later leader has them.
    pub(crate) fn prepare_acknowledgement(&mut self) {
        let Some(leader) = self.leader else { return };
        let written = self.log.last().index.min(self.follower.verified);
        if self.out.write.is_some() && written > self.follower.acknowledged {
            self.follower.acknowledged = written;
            let reply = self.reply_to_last_request(AppendOutcome::Matched(written));
            self.out.acknowledgement = Some(self.message(self.term, leader, reply));
        }
    }

    fn reply_to_last_request(&mut self, outcome: AppendOutcome) -> Body {
        let promise = self.extend_promise();
        self.reply(self.follower.last_request, promise, outcome)
    }

    /// Extends this replica's lease promise (its promise not to vote for another candidate), and
    /// returns the duration of the promise.
    fn extend_promise(&mut self) -> u64 {
        let longest = self.config.leases.map_or(0, |leases| nanos(leases.longest));
        let promise = longest.min(self.config.timing.election_nanos());
        self.promised_until = self.promised_until.max(self.now.monotonic + promise);
        promise
    }

    fn reply(&self, stamp: Stamp, promise: u64, outcome: AppendOutcome) -> Body {
        Body::AppendEntriesReply(AppendEntriesReply {
            stamp,
            promise,
            is_eligible_to_lead: self.is_eligible_to_lead(),
            is_slow: self.is_slow,
            outcome,
        })
    }

    /// Rejects a request from the leader of an earlier term, so that the old leader learns the
    /// current term from the reply. Other stale messages get no reply.
    pub(crate) fn reject_stale_term(&mut self, from: MemberId, body: Body) {
        let prev = match body {
            Body::AppendEntries(append) => append.prev.index,
            Body::Heartbeat(_) => 0,
            _ => return,
        };
        let hint = LogId::default();
        let outcome = AppendOutcome::Rejected { prev, hint };
        self.send(from, self.reply(Stamp::default(), 0, outcome));
    }
}

/// Returns whether a correct leader of `term` could have sent these entries: they directly follow
/// `prev`, their terms neither decrease nor exceed `term`, and all membership entries can be
/// decoded.
pub(crate) fn is_well_formed(prev: LogId, entries: &[Entry], term: u64) -> bool {
    let mut before = prev;
    entries.iter().all(|entry| {
        let position = entry.position;
        let is_next = Some(position.index) == before.index.checked_add(1);
        let is_term_possible = before.term <= position.term && position.term <= term;
        let is_readable = entry.kind != EntryKind::Membership || entry.membership().is_some();
        before = position;
        is_next && is_term_possible && is_readable
    })
}
