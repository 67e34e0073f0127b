//! Log replication, on the follower (Raft, section 5.3). The leader's part is in `replication.rs`.
//!
//! Upholds rule 1: a follower acknowledges only what is durable.

use alloc::sync::Arc;
use core::iter;

use crate::config::nanos;
use crate::message::{AppendEntries, AppendEntriesReply, AppendOutcome, Body, Heartbeat, Stamp};
use crate::raft::Common;
use crate::{Entry, EntryKind, Position, ReplicaId, codec_struct};

/// The follower's knowledge about the log of this term's leader, and the reply that is due. A pre-candidate keeps this
/// state, because its term is still the same.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct FollowerState {
    /// The stamp of the newest request.
    last_request: Stamp,
    /// The follower's log equals the leader's up to this index.
    pub(crate) verified: u64,
    /// The leader's committed index.
    leader_committed: u64,
    /// The greatest index that was acknowledged, or will be after a flush.
    acknowledged: u64,
    /// A reply to an AppendEntries is due, even if it acknowledges nothing new.
    is_reply_due: bool,
    /// A reply to a heartbeat is due.
    is_heartbeat_reply_due: bool,
}

codec_struct! {
    FollowerState { last_request, verified, leader_committed, acknowledged, is_reply_due, is_heartbeat_reply_due }
}

impl FollowerState {
    /// Whether a leader of this term was heard, even if it is silent now.
    pub(crate) fn has_leader(&self) -> bool {
        self.last_request > Stamp::default()
    }
}

impl Common {
    /// AppendEntries, receiver (Raft, figure 2). Both terms are equal. [`acknowledge`](Self::acknowledge) sends the
    /// reply, or [`prepare_acknowledgement`](Self::prepare_acknowledgement) if there is something to flush.
    ///
    /// # Errors
    /// The leader's position that contradicts a committed entry here (see `divergence.rs`).
    pub(crate) fn handle_append_entries(
        &mut self,
        from: ReplicaId,
        append: AppendEntries,
    ) -> Result<(), Position> {
        if !is_well_formed(append.prev, &append.entries, self.term) {
            return Ok(());
        }
        let positions = append.entries.iter().map(|entry| entry.position);
        let mut positions = iter::once(append.prev).chain(positions);
        if let Some(at) = positions.find(|at| self.contradicts(*at)) {
            return Err(at);
        }
        self.update_lost(append.acknowledged);
        // Committed entries equal the leader's, even if they are no longer in the log (Raft, section 5.4: leader
        // completeness).
        let prev = append.prev.index;
        if prev > self.committed && !self.log.contains(append.prev) {
            let hint = self.log.find_conflict_by_term(append.prev);
            let outcome = AppendOutcome::Rejected { prev, hint };
            self.send(from, self.reply(append.stamp, 0, outcome));
            return Ok(());
        }
        let is_empty = append.entries.is_empty();
        let matched = self.take_entries(prev, append.entries).max(self.committed);
        let follower = &mut self.follower;
        // A reply is due at once if there is nothing to flush, or if reads wait for it. Otherwise the flush causes it.
        let is_durable = is_empty || matched <= self.log.durable();
        let has_new_round = append.stamp.round > follower.last_request.round;
        follower.is_reply_due |= is_durable || has_new_round;
        follower.last_request = follower.last_request.max(append.stamp);
        follower.verified = follower.verified.max(matched);
        self.update_committed(append.committed);
        self.check_unbound_witness(append.committed);
        self.compact_if_witness(append.compact_to);
        Ok(())
    }

    pub(crate) fn handle_heartbeat(&mut self, heartbeat: Heartbeat) {
        let follower = &mut self.follower;
        follower.is_heartbeat_reply_due = true;
        follower.last_request = follower.last_request.max(heartbeat.stamp);
        self.update_committed(heartbeat.committed);
    }

    /// Commits the leader's committed entries, but only as far as this log is known to equal the leader's.
    pub(crate) fn update_committed(&mut self, leader_committed: u64) {
        let follower = &mut self.follower;
        follower.leader_committed = follower.leader_committed.max(leader_committed);
        let committed = follower.leader_committed.min(follower.verified);
        self.committed = self.committed.max(committed);
    }

    /// Notes that the log equals the leader's up to `index`, which is committed.
    pub(crate) fn verify(&mut self, index: u64) {
        self.follower.verified = self.follower.verified.max(index);
        self.follower.is_reply_due = true;
        self.update_committed(index);
    }

    /// Appends the entries that are new. If one conflicts with this log, it replaces the log from there on (Raft,
    /// figure 2, steps 3 and 4).
    ///
    /// Returns the index up to which the log equals the leader's. Entries that contradict committed ones are not taken:
    /// no correct leader sends them.
    pub(crate) fn take_entries(&mut self, prev: u64, entries: Arc<[Entry]>) -> u64 {
        let (committed, log) = (self.committed, &self.log);
        let is_known =
            |entry: &&Entry| entry.position.index <= committed || log.contains(entry.position);
        let known = entries.iter().take_while(is_known).count();
        let matched = prev + known as u64;
        let Some(first_new) = entries.get(known) else {
            return matched;
        };
        if log.term_at(matched) > Some(first_new.position.term) {
            // The entries before it contradict committed ones.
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

    /// Removes all entries from `index` on. A membership among them is no longer in force (rule 5).
    fn truncate_log(&mut self, index: u64) {
        self.log.truncate(index);
        self.enter_membership(&self.log.membership().clone());
        // Only a second leader of the same term, which no correct group has, removes verified entries.
        self.follower.verified = self.follower.verified.min(index - 1);
    }

    /// Sends the reply that is due. One reply answers all requests since the last one.
    ///
    /// Rule 1: the reply acknowledges only entries that are both verified and durable, and leaves only once the term is
    /// durable.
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

    /// Prepares the reply that acknowledges the entries of the next write. The thread that flushes them can then send it at once.
    ///
    /// The reply stays true if this replica enters a later term before the flush. It is then like a reply that was slow on its way:
    /// this replica had the entries when it voted. So if they commit by this reply, every later leader has them, and none replaces them.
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

    /// Promises to vote for no other candidate for some time from now on (rule 8). Returns this time.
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
            is_able_to_lead: self.is_able_to_lead() && !self.is_apply_stalled,
            applied: self.log.applied,
            outcome,
        })
    }

    /// Rejects a request from a leader of an earlier term, which learns the newer term by that. Other old messages get
    /// no reply.
    pub(crate) fn reject_former_term(&mut self, from: ReplicaId, body: Body) {
        let prev = match body {
            Body::AppendEntries(append) => append.prev.index,
            Body::Heartbeat(_) => 0,
            _ => return,
        };
        let hint = Position::default();
        let outcome = AppendOutcome::Rejected { prev, hint };
        self.send(from, self.reply(Stamp::default(), 0, outcome));
    }
}

/// Whether a correct leader of `term` could have sent these entries: they are consecutive after `prev`, their terms
/// never fall and are not above its own, and the memberships among them can be decoded.
pub(crate) fn is_well_formed(prev: Position, entries: &[Entry], term: u64) -> bool {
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
