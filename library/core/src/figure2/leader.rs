//! Figure 2 of the Raft paper: "Volatile state on leaders", and the rules for "Leaders" (Raft §5.3
//! and §5.4).

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use bytes::Bytes;

use crate::extensions::health::{PeerHealth, StallDetector};
use crate::extensions::leases::Lease;
use crate::extensions::lost_data::{self, Acknowledged};
use crate::extensions::priority::Priorities;
use crate::extensions::timeouts::{LateEntries, Link};
use crate::extensions::witness::{self, Compaction};
use crate::figure2::server::{Common, ServerState};
use crate::message::{AppendEntries, AppendEntriesReply, AppendOutcome, Body, Heartbeat, Stamp};
use crate::thesis::catch_up::Round;
use crate::thesis::membership::Probes;
use crate::thesis::pipeline::Pipeline;
use crate::thesis::proposals::{CommitNotice, Proposals};
use crate::thesis::transfer::Transfer;
use crate::{Entry, EntryKind, LogId, MemberId, Proposal, Raft, RaftEvent, Rejection};

/// Figure 2, volatile state on leaders. It is reinitialized after each election.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Leader {
    pub(crate) peers: Peers,
    /// The index of the first entry of this term.
    pub(crate) term_start: u64,

    // Thesis and extensions.
    pub(crate) proposals: Proposals,
    pub(crate) transfer: Transfer,
    pub(crate) probes: Probes,
    pub(crate) stalls: StallDetector,
    pub(crate) priorities: Priorities,
    pub(crate) late_entries: LateEntries,
}

/// The leader's view of all other members.
pub(crate) type Peers = BTreeMap<MemberId, Progress>;

/// The leader's view of one follower.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Progress {
    /// Figure 2: the index of the next entry to send. Invariant: `match_index < next_index`.
    pub(crate) next_index: u64,
    /// Figure 2: the highest index that is known to be replicated and durable on the follower.
    /// Extension: it is reset if the follower restarts (`detect_restart`) or has lost entries.
    pub(crate) match_index: u64,

    // Thesis and extensions.
    pub(crate) pipeline: Pipeline,
    pub(crate) catch_up: Round,
    pub(crate) commit_notice: CommitNotice,
    /// The latest round of read confirmation that the follower has acknowledged.
    pub(crate) read_round: u64,
    pub(crate) link: Link,
    pub(crate) health: PeerHealth,
    pub(crate) lease: Lease,
    pub(crate) compaction: Compaction,
    pub(crate) acknowledged: Acknowledged,
}

impl Raft {
    /// Handles a client's proposal. Only the leader appends it to the log.
    pub(crate) fn propose(&mut self, number: u64, proposal: Proposal) {
        let common = &mut self.common;
        let outcome = if witness::rejects(common, &proposal) {
            Err(Rejection::Witness) // Extension
        } else if let ServerState::Leader(leader) = &mut self.state {
            let owner = (common.config.id, common.config.process);
            leader.accept_proposal(common, owner, number, proposal)
        } else {
            self.forward(number, proposal) // Thesis §6.2
        };
        if let Err(rejection) = outcome {
            self.common.out.rejected.push((number, rejection));
        }
    }
}

impl Leader {
    /// Starts the term with an entry that has no command, because entries from earlier terms can
    /// only be committed together with an entry from the current term (Raft §8).
    pub(crate) fn new(common: &mut Common) -> Self {
        let last = common.log.last().index;
        let progress = Progress {
            commit_notice: CommitNotice::awaiting(last + 1), // Thesis §6.2
            ..Progress::new(last, Link::with_estimate(common))
        };
        let ids = common.membership().ids();
        let others = ids.filter(|id| *id != common.config.id);
        let mut leader = Self {
            peers: others.map(|id| (id, progress.clone())).collect(),
            term_start: last + 1,
            proposals: Proposals::new(common),
            transfer: Transfer::default(),
            probes: Probes::default(),
            stalls: StallDetector::new(common),
            priorities: Priorities::new(common),
            late_entries: LateEntries::default(),
        };
        if common.membership().version > 1 {
            leader.append(common, 0, Proposal::new(EntryKind::Noop, 0, Bytes::new()));
        } else {
            // The first leader repeats the first membership, so that later members find it.
            let first = common.membership().next_version();
            leader.append_membership(common, 0, &first);
        }
        leader
    }

    /// Figure 2, Leaders, rule 1: sends heartbeats at a fixed interval, so that no follower's
    /// election timeout elapses. A heartbeat is an AppendEntries without entries.
    ///
    /// Heartbeats also repair losses. If the last entries that were sent have not arrived, the
    /// follower rejects the heartbeat, and the leader sends them again.
    pub(crate) fn handle_heartbeat_timeout(&mut self, common: &mut Common) {
        for (&to, peer) in &mut self.peers {
            if peer.postpone_heartbeat(common) {
                continue; // Thesis §10.2.2: recent entries have served as the heartbeat.
            }
            peer.send_append_entries(common, to, Arc::default());
            // Extension: on a slow link, entries in flight can delay that request by more than an
            // election timeout, so also send a message that can overtake them.
            if peer.is_in_flight() {
                peer.send_heartbeat(common, to);
            }
        }
        common.schedule_heartbeat();
    }

    /// Figure 2, Leaders, rule 2: appends a client's command to the log. The client gets its
    /// response when the entry with its proposal `number` is applied (`Common::apply_committed`).
    /// `owner` identifies the replica and the process that chose the number.
    pub(crate) fn accept_proposal(
        &mut self,
        common: &mut Common,
        owner: (MemberId, u64),
        number: u64,
        proposal: Proposal,
    ) -> Result<(), Rejection> {
        if !self.admit_proposal(common, owner, number, &proposal)? {
            return Ok(()); // Thesis §6.2: the proposal is a duplicate.
        }
        if proposal.kind == EntryKind::Membership {
            self.propose_changes(common, number, proposal.payload)?; // Raft §6
        } else {
            self.append(common, number, proposal);
        }
        self.proposals.record_accepted(number);
        Ok(())
    }

    /// Appends an entry with the current term. A leader never overwrites or deletes its entries.
    pub(crate) fn append(&mut self, common: &mut Common, number: u64, proposal: Proposal) {
        let entry = Entry {
            position: LogId::new(common.log.last().index + 1, common.current_term),
            proposal: number,
            kind: proposal.kind,
            time: common.log.next_time(common.now.wall),
            checksum: proposal.checksum,
            payload: proposal.payload,
        };
        self.proposals.record_append(&entry);
        common.log.append(entry);
    }

    /// Figure 2, Leaders, rule 3: sends each follower the entries from its `next_index` on.
    ///
    /// `may_send` allows one request at a time until the logs match, and then a limited number of
    /// requests in flight (thesis §10.2.2).
    pub(crate) fn replicate(&mut self, common: &mut Common) {
        let last = common.log.last().index;
        let max_bytes = common.config.max_message_bytes;
        for (&to, peer) in &mut self.peers {
            while last >= peer.next_index && peer.may_send(common) {
                match common.log.cached(peer.next_index, max_bytes) {
                    Some(entries) => peer.send_entries(common, to, entries),
                    // The entries are only on the disk, or a snapshot has replaced them (Raft §7).
                    None => peer.fetch_entries(common, to),
                }
            }
            let notice = &mut peer.commit_notice;
            if notice.poll(common, peer.match_index, &self.transfer) {
                peer.send_append_entries(common, to, Arc::default()); // Thesis §6.2
            }
        }
    }

    /// Figure 2, Leaders, rule 3: handles the reply to an AppendEntries or a heartbeat.
    pub(crate) fn handle_append_entries_reply(
        &mut self,
        common: &mut Common,
        from: MemberId,
        reply: AppendEntriesReply,
    ) {
        let Some(peer) = self.peers.get_mut(&from) else {
            return;
        };
        // Thesis and extensions.
        let sent = reply.stamp.sent.min(common.now.monotonic);
        peer.read_round = peer.read_round.max(reply.stamp.round);
        peer.link.record_reply(common, sent);
        peer.health.record_reply(&reply);
        peer.lease.extend(common, sent, reply.promise);

        match reply.outcome {
            AppendOutcome::Matched(index) => self.handle_success(common, from, index, sent),
            AppendOutcome::Rejected { prev, hint } => {
                peer.handle_rejection(common, from, reply.stamp, prev, hint);
            }
            AppendOutcome::Heartbeat => {}
        }
        self.confirm_reads(common); // Thesis §6.4
        self.continue_transfer(common); // Thesis §3.10
    }

    /// Figure 2, Leaders, rule 3: updates `match_index` and `next_index`, because the follower's
    /// log matches the leader's and is durable up to `index`.
    fn handle_success(&mut self, common: &mut Common, from: MemberId, index: u64, sent: u64) {
        let Some(peer) = self.peers.get_mut(&from) else {
            return;
        };
        if index > common.log.last().index {
            // Extension: the follower has committed entries that the leader lacks. A request with
            // the leader's last entry lets it detect that.
            peer.next_index = common.log.last().index + 1;
            return peer.pipeline.become_probe();
        }
        let previous = peer.match_index;
        peer.match_index = previous.max(index);
        peer.next_index = peer.next_index.max(peer.match_index + 1);

        if previous == 0 && index > 0 {
            common.report(RaftEvent::FollowerMatched(from.replica));
        }
        peer.advance_pipeline(common, previous, sent); // Thesis §10.2.2
        peer.acknowledged.record(index, self.term_start); // Extension
        if index > common.commit_index {
            self.commit(common);
        }
        self.continue_promotions(common, previous + 1..=index); // Thesis §4.2.1
    }

    /// Figure 2, Leaders, rule 4: advances the commit index to the highest index `n` that is
    /// durable on a majority, if that entry is from the current term (Raft §5.4.2 and Figure 8).
    pub(crate) fn commit(&mut self, common: &mut Common) {
        let durable = common.log.durable();
        let n = reached_by_quorum(common, &self.peers, durable, |peer| peer.match_index);
        let is_of_this_term = common.log.term_at(n) == Some(common.current_term);
        if n > common.commit_index && is_of_this_term {
            self.proposals.record_commit(common, n); // Extension
            self.stalls.record_commit(common); // Extension
            common.commit_index = n;
            self.continue_change(common); // Raft §6
        }
    }
}

impl Progress {
    /// Figure 2: `next_index` starts after the leader's `last` entry, and `match_index` at zero.
    pub(crate) fn new(last: u64, link: Link) -> Self {
        Self {
            next_index: last + 1,
            match_index: 0,
            catch_up: Round::new(last + 1),
            link,
            ..Self::default()
        }
    }

    /// Figure 2, Leaders, rule 3: decrements `next_index`, because the follower's log does not
    /// contain the entry at `prev`. [`Leader::replicate`] then retries.
    fn handle_rejection(
        &mut self,
        common: &mut Common,
        from: MemberId,
        request: Stamp,
        prev: u64,
        hint: LogId,
    ) {
        // Extension: the follower has lost entries if it rejects one after acknowledging it. An
        // earlier request proves nothing, because its reply may have been delayed.
        let sent = request.sent.min(common.now.monotonic);
        if prev <= self.match_index && sent > self.link.progress_at() {
            self.match_index = 0;
        }
        if prev <= self.match_index || !self.restart_pipeline(common, request.number) {
            return; // The rejection is outdated.
        }
        // Instead of one entry, skip those that the follower's hint rules out (end of Raft §5.3).
        let conflict = common.log.find_conflict_by_term(hint).index;
        self.next_index = prev.min(conflict + 1).max(self.match_index + 1);
        lost_data::report_loss(common, from, self, hint); // Extension
    }

    /// Sends the `entries` that begin at `next_index`.
    pub(crate) fn send_entries(
        &mut self,
        common: &mut Common,
        to: MemberId,
        entries: Arc<[Entry]>,
    ) {
        let bytes = entries.iter().map(Entry::bytes).sum();
        let last = self.next_index - 1 + entries.len() as u64;
        self.send_append_entries(common, to, entries);
        // Thesis §10.2.2: once the logs match, `next_index` advances without waiting for the reply.
        self.record_sent(common, last, bytes);
    }

    /// Figure 2, AppendEntries RPC: sends a request.
    fn send_append_entries(&mut self, common: &mut Common, to: MemberId, entries: Arc<[Entry]>) {
        let request = AppendEntries {
            // `prevLogIndex` and `prevLogTerm`
            prev: common.log.position_at(self.next_index - 1),
            entries,
            committed: common.commit_index, // `leaderCommit`
            // Thesis and extensions.
            stamp: self.link.next_stamp(common),
            compact_to: self.compaction.index(),
            time: common.now.wall,
            acknowledged: self.acknowledged.index(),
        };
        self.commit_notice.record_sent(&request);
        self.pipeline.record_request(&request);
        common.send(to, Body::AppendEntries(request));
    }

    /// Extension: sends a [`Heartbeat`] message, which has no consistency check, and may therefore
    /// overtake entries.
    pub(crate) fn send_heartbeat(&self, common: &mut Common, to: MemberId) {
        let heartbeat = Heartbeat {
            committed: common.commit_index,
            stamp: self.link.next_stamp(common),
        };
        common.send(to, Body::Heartbeat(heartbeat));
    }
}

/// Returns the highest value that a majority of the voters has reached. `own` is the leader's
/// value, and `of` returns the value of a follower.
pub(crate) fn reached_by_quorum(
    common: &Common,
    peers: &Peers,
    own: u64,
    of: impl Fn(&Progress) -> u64,
) -> u64 {
    let members = common.membership();
    members.reached_by_quorum(member_value(common, peers, own, of))
}

/// Returns a function that maps each member to its value.
pub(crate) fn member_value(
    common: &Common,
    peers: &Peers,
    own: u64,
    of: impl Fn(&Progress) -> u64,
) -> impl Fn(MemberId) -> u64 {
    move |id| {
        if id == common.config.id {
            own
        } else {
            peers.get(&id).map_or(0, &of)
        }
    }
}
