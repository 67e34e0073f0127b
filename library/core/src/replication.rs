//! The leader's side of log replication and commitment (Raft §5.3 and §5.4). The follower's side is
//! in `follower.rs`.
//!
//! Only entries from the leader's current term are committed by counting replicas (Raft §5.4.2).

use alloc::sync::Arc;

use crate::config::nanos;
use crate::leader::Leader;
use crate::message::{AppendEntries, AppendEntriesReply, AppendOutcome, Body, Heartbeat, Stamp};
use crate::progress::{Progress, ProgressState};
use crate::raft::Common;
use crate::{Entry, Fetch, Leases, LogId, MemberId, RaftEvent};

impl Leader {
    /// Sends each follower its missing entries, subject to flow control.
    pub(crate) fn replicate(&mut self, common: &mut Common) {
        for (&peer, progress) in &mut self.progress {
            progress.replicate(common, peer);
            // The commit index is normally sent with the next entries. Send it immediately if a
            // proposal forwarded by this follower, or the first entry of this term, has been
            // committed.
            if progress.sent_committed < progress.awaited_commit.min(common.committed) {
                progress.send_append_entries(common, peer, Arc::default());
            }
        }
    }

    /// Sends each follower a heartbeat, which is an empty AppendEntries (Raft §5.2).
    ///
    /// Followers that have just received entries and have the current commit index are skipped. If
    /// a follower is skipped, the next heartbeat is scheduled earlier, so that no follower goes
    /// longer than one heartbeat interval without a message.
    pub(crate) fn send_heartbeats(&mut self, common: &mut Common) {
        let (now, interval) = (common.now.monotonic, common.config.timing.heartbeat_nanos());
        for (&peer, progress) in &mut self.progress {
            let knows_committed = progress.sent_committed == common.committed;
            let needs_none = |sent: &u64| now < sent + interval / 2 && knows_committed;
            if let Some(sent) = progress.advanced_at.filter(needs_none) {
                common.heartbeat_timer.start_no_later_than(sent + interval);
                continue;
            }
            progress.send_append_entries(common, peer, Arc::default());
            // On a slow link, in-flight entries can delay the AppendEntries by more than an
            // election timeout, so also send a heartbeat that can overtake them.
            if progress.is_in_flight() {
                progress.send_heartbeat(common, peer);
            }
        }
    }

    /// Sends entries that were read from storage for a follower. `entries` is empty if the read
    /// failed.
    pub(crate) fn handle_fetched(
        &mut self,
        common: &mut Common,
        to: MemberId,
        entries: Arc<[Entry]>,
    ) {
        let Some(progress) = self.progress.get_mut(&to) else {
            return;
        };
        // The follower may have received the entries by other means while they were being read from
        // storage.
        let is_next = |first: &Entry| first.position.index == progress.next_index;
        if progress.fetching != progress.next_index || !entries.first().is_none_or(is_next) {
            return;
        }
        progress.fetching = 0;
        if !entries.is_empty() {
            // The log may have changed during the read.
            if common.log.has_all(&entries) {
                progress.send_entries(common, to, entries);
            }
        } else if progress.next_index <= common.log.applied {
            progress.skip_entries(common, to, progress.next_index);
        } else {
            // The reply to the next heartbeat triggers a retry.
            progress.become_paused();
        }
    }

    /// Handles the reply to an AppendEntries or a heartbeat (Raft Figure 2, rules for leaders).
    pub(crate) fn handle_append_entries_reply(
        &mut self,
        common: &mut Common,
        from: MemberId,
        reply: AppendEntriesReply,
    ) {
        let Some(progress) = self.progress.get_mut(&from) else {
            return;
        };
        let now = common.now.monotonic;
        let sent = reply.stamp.sent.min(now);
        progress.update_contact(common, sent);
        progress.read_round = progress.read_round.max(reply.stamp.round);
        progress.is_eligible_to_lead = reply.is_eligible_to_lead;
        progress.is_slow = reply.is_slow;
        if let Some(Leases { longest, drift }) = common.config.leases {
            // A lease counts from the send time, because the reply may have been delayed.
            let promised_until = sent + reply.promise.min(nanos(longest));
            let lease_until = promised_until.saturating_sub(nanos(drift));
            progress.lease_until = progress.lease_until.max(lease_until);
        }
        match reply.outcome {
            AppendOutcome::Matched(index) => {
                if index > progress.match_index {
                    progress.advanced_at = progress.advanced_at.max(Some(sent));
                }
                self.handle_matched(common, from, index);
            }
            AppendOutcome::Rejected { prev, hint } => {
                // The follower has lost entries if it rejects one after acknowledging it. An
                // earlier request proves nothing, because its reply may have been delayed.
                if prev <= progress.match_index && sent > progress.progress_at {
                    progress.match_index = 0;
                }
                if progress.is_new_rejection(reply.stamp.number, prev) {
                    if let ProgressState::Replicate = progress.state {
                        progress.update_lost(now);
                    }
                    // Skip an entire term at a time (end of Raft §5.3).
                    let conflict = common.log.find_conflict_by_term(hint).index;
                    progress.become_probe(prev.min(conflict + 1));
                    if let Some(at) = progress.lost_up_to(common.term, hint) {
                        common
                            .out
                            .events
                            .push(RaftEvent::LostEntries(from.replica, at));
                    }
                }
            }
            AppendOutcome::Heartbeat => {}
        }
        self.confirm_reads(common);
        self.transfer_if_ineligible(common);
        self.send_timeout_now(common);
    }

    /// Records that the follower's log matches the leader's and is durable up to `index`.
    pub(crate) fn handle_matched(&mut self, common: &mut Common, from: MemberId, index: u64) {
        let Some(progress) = self.progress.get_mut(&from) else {
            return;
        };
        let last = common.log.last().index;
        if index > last {
            // The follower has committed entries that the leader lacks. Probe with the leader's
            // last entry, so that the follower detects the divergence (see `divergence.rs`).
            return progress.become_probe(last + 1);
        }
        if index > progress.match_index {
            progress.progress_at = common.now.monotonic;
            let is_first = progress.match_index == 0;
            let event = is_first.then_some(RaftEvent::FollowerMatched(from.replica));
            common.out.events.extend(event);
        }
        let newly_matched = progress.match_index + 1..=index;
        progress.update_match_index(common, index);
        // Only entries from this term are committed by counting replicas, so the leader does not
        // rely on acknowledgments of entries from earlier terms.
        let of_this_term = Some(index).filter(|index| *index >= self.term_start);
        progress.acknowledged = progress.acknowledged.max(of_this_term);
        if index > common.committed {
            self.commit(common);
        }
        self.continue_promotions(common, newly_matched);
    }

    // ANCHOR: commit
    /// Advances the commit index to the highest entry from the current term that is durable on a
    /// quorum (Raft §5.4.2 and Figure 8).
    pub(crate) fn commit(&mut self, common: &mut Common) {
        let durable = common.log.durable();
        let reached = self.reached_by_quorum(common, durable, |peer| peer.match_index);
        let is_of_this_term = common.log.term_at(reached) == Some(common.term);
        if reached > common.committed && is_of_this_term {
            self.uncommitted_bytes -= common.log.cached_bytes(common.committed + 1, reached);
            self.committed_at = common.now.monotonic;
            common.committed = reached;
            self.continue_change(common);
        }
    }
    // ANCHOR_END: commit

    /// Resends recent entries to a follower, because the messages may have been lost.
    pub(crate) fn handle_unreachable(&mut self, common: &Common, peer: MemberId) {
        if let Some(progress) = self.progress.get_mut(&peer) {
            progress.update_lost(common.now.monotonic);
            if let ProgressState::Replicate = progress.state {
                progress.become_probe(progress.match_index + 1);
            }
        }
    }

    /// Resets the progress of a follower that has restarted, and may have lost entries that were
    /// not durable. The follower is expected to still have all entries that it acknowledged.
    pub(crate) fn detect_restart(&mut self, common: &Common, peer: MemberId, process: u64) {
        if let Some(progress) = self.progress.get_mut(&peer) {
            if progress.process.is_some_and(|known| known != process) {
                progress.restart(common.log.last().index);
            }
            progress.process = Some(process);
        }
    }

    /// Returns the highest value that a quorum has reached. `own` is the leader's value, and `of`
    /// returns the value for a follower.
    pub(crate) fn reached_by_quorum(
        &self,
        common: &Common,
        own: u64,
        of: impl Fn(&Progress) -> u64,
    ) -> u64 {
        let members = common.log.membership();
        members.reached_by_quorum(self.member_value(common, own, of))
    }

    /// Returns a function that maps each member to its value.
    pub(crate) fn member_value(
        &self,
        common: &Common,
        own: u64,
        of: impl Fn(&Progress) -> u64,
    ) -> impl Fn(MemberId) -> u64 {
        move |id| {
            if id == common.config.id {
                own
            } else {
                self.progress.get(&id).map_or(0, &of)
            }
        }
    }
}

impl Progress {
    /// Returns the last entry that a restarted follower had acknowledged in this term, if `hint`
    /// shows that the entry is no longer in the follower's log.
    fn lost_up_to(&self, term: u64, hint: LogId) -> Option<LogId> {
        let before_restart = self.acknowledged.filter(|index| *index > self.match_index);
        let acknowledged = before_restart.map(|index| LogId::new(index, term));
        acknowledged.filter(|at| *at > hint)
    }

    fn replicate(&mut self, common: &mut Common, to: MemberId) {
        let (base, last) = (common.log.base().index, common.log.last().index);
        while self.next_index <= last && self.may_send(&common.config) {
            if self.next_index <= base {
                return self.skip_entries(common, to, base);
            }
            match common.entries_for(to, self.next_index) {
                Some(entries) => self.send_entries(common, to, entries),
                None => self.fetching = self.next_index,
            }
        }
    }

    fn send_entries(&mut self, common: &mut Common, to: MemberId, entries: Arc<[Entry]>) {
        let bytes = entries.iter().map(Entry::bytes).sum();
        let last = self.next_index - 1 + entries.len() as u64;
        self.send_append_entries(common, to, entries);
        self.update_sent(common, last, bytes);
    }

    /// Sends an AppendEntries request. If the request has no entries, its reply shows whether the
    /// follower has received everything up to `prev`, the last entry sent.
    fn send_append_entries(&mut self, common: &mut Common, to: MemberId, entries: Arc<[Entry]>) {
        let append = AppendEntries {
            stamp: self.next_stamp(common),
            prev: common.log.position_at(self.next_index - 1),
            committed: common.committed,
            compact_to: self.compact_to,
            time: common.now.wall,
            acknowledged: self.acknowledged,
            entries,
        };
        self.sent_committed = append.committed;
        self.last_request = append.stamp.number;
        common.send(to, Body::AppendEntries(append));
    }

    pub(crate) fn send_heartbeat(&self, common: &mut Common, to: MemberId) {
        let heartbeat = Heartbeat {
            stamp: self.next_stamp(common),
            committed: common.committed,
        };
        common.send(to, Body::Heartbeat(heartbeat));
    }

    fn next_stamp(&self, common: &mut Common) -> Stamp {
        Stamp {
            number: common.outbox.next_number(),
            sent: common.now.monotonic,
            round: common.reads.number,
            estimate: self.estimator.estimate,
            allowance: self.allowance.estimate,
        }
    }
}

impl Common {
    /// Returns as many entries starting at `first` as fit into a message. If they are not cached,
    /// requests them from storage and returns `None`.
    pub(crate) fn entries_for(&mut self, to: MemberId, first: u64) -> Option<Arc<[Entry]>> {
        let max_bytes = self.config.max_message_bytes;
        let entries = self.log.cached(first, max_bytes);
        if entries.is_none() {
            let last = self.log.cached_from() - 1;
            self.out.fetch.push(Fetch {
                to,
                first,
                last,
                max_bytes,
            });
        }
        entries
    }
}
