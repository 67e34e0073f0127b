//! Log replication and commitment, on the leader (Raft, sections 5.3 and 5.4). The follower's part is in `follower.rs`.
//!
//! Upholds rule 4: only entries of the leader's own term are committed by counting replicas.

use alloc::sync::Arc;

use crate::config::nanos;
use crate::leader::Leader;
use crate::message::{AppendEntries, AppendEntriesReply, AppendOutcome, Body, Heartbeat, Stamp};
use crate::progress::{Progress, ProgressState};
use crate::raft::Common;
use crate::{Entry, Fetch, Leases, Position, RaftEvent, ReplicaId};

impl Leader {
    /// Sends each follower the entries that it lacks, within the limits for messages in flight.
    pub(crate) fn replicate(&mut self, common: &mut Common) {
        for (&peer, progress) in &mut self.progress {
            progress.replicate(common, peer);
            // A follower learns the committed index with the next entries. It learns it at once if its own proposal is
            // committed, or the first entry of this term.
            if progress.sent_committed < progress.awaited_commit.min(common.committed) {
                progress.send_append_entries(common, peer, Arc::default());
            }
        }
    }

    /// Sends each follower a heartbeat: an AppendEntries without entries (Raft, section 5.2).
    ///
    /// A follower that has just received entries and knows the committed index needs none. The next heartbeat then
    /// comes earlier, so that no follower waits longer than a heartbeat interval for a message.
    pub(crate) fn send_heartbeats(&mut self, common: &mut Common) {
        let (now, interval) = (common.now.monotonic, common.config.timing.heartbeat_nanos());
        for (&peer, progress) in &mut self.progress {
            let knows_committed = progress.sent_committed == common.committed;
            let needs_none = |sent: &u64| now < sent + interval / 2 && knows_committed;
            if let Some(sent) = progress.advanced_at.filter(needs_none) {
                common.heartbeat_at = common.heartbeat_at.min(sent + interval);
                continue;
            }
            progress.send_append_entries(common, peer, Arc::default());
            // On a slow link, entries in flight can delay that heartbeat for longer than an election timeout. This one
            // may overtake them.
            if progress.is_in_flight() {
                common.send_heartbeat(peer);
            }
        }
    }

    /// Handles entries that were read from storage for a follower. There are none if they can't be read.
    pub(crate) fn handle_fetched(
        &mut self,
        common: &mut Common,
        to: ReplicaId,
        entries: Arc<[Entry]>,
    ) {
        let Some(progress) = self.progress.get_mut(&to) else {
            return;
        };
        // The follower may have got the entries another way meanwhile.
        let is_next = |first: &Entry| first.position.index == progress.next_index;
        if progress.fetching != progress.next_index || !entries.first().is_none_or(is_next) {
            return;
        }
        progress.fetching = 0;
        if !entries.is_empty() {
            // The log may have changed while they were read.
            if common.log.has_all(&entries) {
                progress.send_entries(common, to, entries);
            }
        } else if progress.next_index <= common.log.applied {
            progress.skip_entries(common, to, progress.next_index);
        } else {
            // The next heartbeat's reply starts another attempt.
            progress.become_paused();
        }
    }

    /// Handles the reply to an AppendEntries or a heartbeat (Raft, figure 2: rules for leaders).
    pub(crate) fn handle_append_entries_reply(
        &mut self,
        common: &mut Common,
        from: ReplicaId,
        reply: AppendEntriesReply,
    ) {
        let Some(progress) = self.progress.get_mut(&from) else {
            return;
        };
        // Rule 6: contact counts from when the request was sent.
        let sent = reply.stamp.sent.min(common.now.monotonic);
        if sent >= progress.last_contact + common.config.timing.election_nanos() {
            // It was away, and needs time to begin.
            progress.progress_at = common.now.monotonic;
        }
        progress.last_contact = progress.last_contact.max(sent);
        progress.read_round = progress.read_round.max(reply.stamp.round);
        progress.is_able_to_lead = reply.is_able_to_lead;
        if let Some(Leases { longest, drift }) = common.config.leases {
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
                if progress.is_new_rejection(reply.stamp.number, prev) {
                    // A whole term is skipped at a time (Raft, end of section 5.3).
                    let conflict = common.log.find_conflict_by_term(hint).index;
                    progress.become_probe(prev.min(conflict + 1));
                    if let Some(at) = progress.lost_up_to(common.term, hint) {
                        common.out.events.push(RaftEvent::LostEntries(from, at));
                    }
                }
            }
            AppendOutcome::Heartbeat => {}
        }
        self.confirm_reads(common);
        self.hand_over_if_unable_to_lead(common);
        self.send_timeout_now(common);
    }

    /// The follower's log equals this leader's up to `index`, and is durable up to it.
    pub(crate) fn handle_matched(&mut self, common: &mut Common, from: ReplicaId, index: u64) {
        let Some(progress) = self.progress.get_mut(&from) else {
            return;
        };
        let last = common.log.last().index;
        if index > last {
            // The follower has committed entries that this log lacks. It finds out by this log's last entry (`divergence.rs`).
            return progress.become_probe(last + 1);
        }
        if index > progress.match_index {
            progress.progress_at = common.now.monotonic;
            let is_first = progress.match_index == 0;
            let event = is_first.then_some(RaftEvent::Matches(from));
            common.out.events.extend(event);
        }
        progress.update_match_index(index, common.log.base().index);
        // Only entries of this term are committed by counting (rule 4), so others may not rely on earlier ones.
        let of_this_term = Some(index).filter(|index| *index >= self.term_start);
        progress.acknowledged = progress.acknowledged.max(of_this_term);
        if index > common.committed {
            self.commit(common);
        }
    }

    /// Commits the entries that a quorum has durably (rule 4; Raft, section 5.4.2 and figure 8).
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

    /// The newest messages to this follower may be lost, so they are sent again.
    pub(crate) fn handle_unreachable(&mut self, peer: ReplicaId) {
        if let Some(progress) = self.progress.get_mut(&peer) {
            if let ProgressState::Replicate = progress.state {
                progress.become_probe(progress.match_index + 1);
            }
        }
    }

    /// A restarted follower may have lost what was not durable, so its progress begins anew. It should still have what it has
    /// acknowledged.
    pub(crate) fn handle_restart(&mut self, common: &mut Common, peer: ReplicaId) {
        if let Some(progress) = self.progress.get_mut(&peer) {
            progress.restart(common.log.last().index);
        }
    }

    /// Returns the largest value that a quorum has reached: `own` is this leader's value, `of` gives those of the
    /// others.
    pub(crate) fn reached_by_quorum(
        &self,
        common: &Common,
        own: u64,
        of: impl Fn(&Progress) -> u64,
    ) -> u64 {
        let members = common.log.membership();
        members.reached_by_quorum(self.member_value(common, own, of))
    }

    /// Returns a function that gives the value of each member.
    pub(crate) fn member_value(
        &self,
        common: &Common,
        own: u64,
        of: impl Fn(&Progress) -> u64,
    ) -> impl Fn(ReplicaId) -> u64 {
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
    /// Returns the last entry that a restarted follower had acknowledged in this term, if its log has nothing of the leader's after
    /// `hint`, and so has lost it.
    fn lost_up_to(&self, term: u64, hint: Position) -> Option<Position> {
        let before_restart = self.acknowledged.filter(|index| *index > self.match_index);
        let acknowledged = before_restart.map(|index| Position::new(index, term));
        acknowledged.filter(|at| *at > hint)
    }

    fn replicate(&mut self, common: &mut Common, to: ReplicaId) {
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

    fn send_entries(&mut self, common: &mut Common, to: ReplicaId, entries: Arc<[Entry]>) {
        let bytes = entries.iter().map(Entry::bytes).sum();
        let last = self.next_index - 1 + entries.len() as u64;
        self.send_append_entries(common, to, entries);
        self.update_sent(last, bytes);
    }

    /// Without entries, the reply says whether the follower has all that was sent before: `prev` is the last of it.
    fn send_append_entries(&mut self, common: &mut Common, to: ReplicaId, entries: Arc<[Entry]>) {
        let append = AppendEntries {
            stamp: common.next_stamp(),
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
}

impl Common {
    fn next_stamp(&mut self) -> Stamp {
        Stamp {
            number: self.outbox.next_number(),
            sent: self.now.monotonic,
            round: self.reads.number,
        }
    }

    pub(crate) fn send_heartbeat(&mut self, to: ReplicaId) {
        let heartbeat = Heartbeat {
            stamp: self.next_stamp(),
            committed: self.committed,
        };
        self.send(to, Body::Heartbeat(heartbeat));
    }

    /// Returns the entries from `first` on that fit into a message. If they are not in memory, asks for them from
    /// storage.
    pub(crate) fn entries_for(&mut self, to: ReplicaId, first: u64) -> Option<Arc<[Entry]>> {
        let bytes_max = self.config.message_bytes_max;
        let entries = self.log.cached(first, bytes_max);
        if entries.is_none() {
            let last = self.log.cached_from() - 1;
            self.out.fetch.push(Fetch {
                to,
                first,
                last,
                bytes_max,
            });
        }
        entries
    }
}
