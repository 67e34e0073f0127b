//! The leader's lifecycle: the start of its term, its periodic work, and the conditions for
//! stepping down. Log replication is in `replication.rs`.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::estimator::{Estimator, TIMEOUT_MAX};
use crate::message::Body;
use crate::progress::{Progress, STALL_TIMEOUTS, transfer_time};
use crate::proposals::Prefix;
use crate::raft::Common;
use crate::transfer::Transfer;
use crate::voter_change::Probe;
use crate::{Entry, EntryKind, LogId, MemberId, Message, Proposal, StepDown, TransferReason};

/// The number of configured election timeouts after which a lagging disk counts as hung. The leader
/// then steps down even without a successor, because its unsynced entries accumulate in memory.
const HUNG_DISK_TIMEOUTS: u64 = 10;

/// Volatile state on leaders (Raft Figure 2).
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Leader {
    /// The replication progress of each other member.
    pub(crate) progress: BTreeMap<MemberId, Progress>,
    /// The index of the first entry of this term.
    pub(crate) term_start: u64,
    /// The total size of all uncommitted entries.
    pub(crate) uncommitted_bytes: usize,
    /// The proposal number prefixes seen in this term.
    pub(crate) prefixes: BTreeMap<u32, Prefix>,
    /// The leadership transfer in progress.
    pub(crate) transfer: Option<Transfer>,
    /// The replica to which the leader most recently sent TimeoutNow in this term.
    pub(crate) last_transferee: Option<MemberId>,
    /// Set while the leader's own disk lags behind the commit index.
    pub(crate) disk_lag: Option<DiskLag>,
    /// The time at which the commit index last advanced or the log was last fully committed.
    pub(crate) committed_at: u64,
    /// The leader's last log index at the previous heartbeat. A follower that has replicated this
    /// index is considered caught up.
    pub(crate) last_at_heartbeat: u64,
    /// The earliest time for a leadership transfer to a voter with a higher priority.
    pub(crate) no_priority_transfer_before: u64,
    /// The probes of requested changes, by their new voters.
    pub(crate) probes: BTreeMap<Vec<MemberId>, Probe>,
    /// Whether large entries from an earlier leader have arrived in this term.
    pub(crate) has_seen_late_entries: bool,
}

/// A committed index that the leader's own disk has not synced yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DiskLag {
    index: u64,
    /// When the lag was first observed.
    pub(crate) since: u64,
}

impl Leader {
    /// Starts the term with a no-op entry, because entries from earlier terms can only be committed
    /// together with an entry from the current term (Raft §8). The first leader repeats the
    /// first membership instead, so that members that join later find it in the log.
    pub(crate) fn new(common: &mut Common) -> Self {
        let (now, last) = (common.now.monotonic, common.log.last().index);
        let peers = common.log.membership().ids();
        let peers = peers.filter(|id| *id != common.config.id);
        let progress = peers.map(|id| (id, Progress::new(last, now)));
        let mut leader = Self {
            progress: progress.collect(),
            term_start: last + 1,
            uncommitted_bytes: common.log.cached_bytes(common.committed + 1, last),
            committed_at: now,
            last_at_heartbeat: last + 1,
            no_priority_transfer_before: now + common.priority_transfer_interval(),
            ..Self::default()
        };
        if common.log.membership().version > 1 {
            leader.append(common, 0, Proposal::new(EntryKind::Noop, 0, Bytes::new()));
        } else {
            let first = common.log.membership().next_version();
            leader.append_membership(common, 0, &first);
        }
        // Once this entry is committed, a follower can determine the outcome of the proposals that
        // it sent to earlier leaders: any such proposal that is not in the log has been lost.
        for progress in leader.progress.values_mut() {
            progress.awaited_commit = leader.term_start;
            progress.estimator = Estimator::new(common.estimator.estimate);
        }
        leader
    }

    /// Appends an entry to the leader's log. It is replicated when the outputs are taken.
    pub(crate) fn append(&mut self, common: &mut Common, number: u64, proposal: Proposal) {
        let entry = Entry {
            position: LogId::new(common.log.last().index + 1, common.term),
            proposal: number,
            kind: proposal.kind,
            time: common.log.time.max(common.now.wall),
            checksum: proposal.checksum,
            payload: proposal.payload,
        };
        self.uncommitted_bytes += entry.bytes();
        common.append_entry(entry);
    }

    /// Handles a message from the current term.
    pub(crate) fn handle(&mut self, common: &mut Common, message: Message) {
        let Message { from, process, .. } = message;
        match message.body {
            Body::AppendEntriesReply(reply) => {
                self.handle_append_entries_reply(common, from, reply);
            }
            Body::InstallSnapshotReply(reply) => self.handle_snapshot_reply(common, from, reply),
            Body::Forward(forward) => self.handle_forward(common, from, process, forward),
            Body::ReadIndex(number) => self.handle_read_index(common, from, number),
            Body::Query(number, query) if self.progress.contains_key(&from) => {
                common.queue_query(from, number, query);
            }
            Body::Transfer(to) if self.progress.contains_key(&from) => {
                self.transfer_leadership(common, to, TransferReason::Requested);
            }
            Body::Query(..) | Body::Transfer(_) => {}
            // Only followers handle these.
            Body::AppendEntries(_) | Body::Heartbeat(_) => {}
            Body::TimeoutNow | Body::InstallSnapshot(_) | Body::BeginLogAfter(_) => {}
            Body::Stopped => {}
            // Replies to requests that were sent before this replica became leader.
            Body::RequestVoteReply(_) | Body::ForwardRejected(..) => {}
            Body::ReadIndexReply { .. } | Body::Answer(..) => {}
            // `raft.rs` handles these in any term.
            Body::RequestVote(_) | Body::Removed { .. } => {}
            Body::Ping(_) | Body::Pong(..) | Body::Join(_) | Body::JoinReply(_) => {}
        }
    }

    /// Performs the leader's periodic work, once per heartbeat interval.
    pub(crate) fn heartbeat_timeout(&mut self, common: &mut Common) {
        let now = common.now.monotonic;
        self.transfer.take_if(|transfer| now >= transfer.until);
        self.transfer_if_ineligible(common);
        if self.transfer.is_none() {
            // Resume any membership change that was postponed during a failed leadership transfer.
            self.continue_change(common);
            self.promote_members(common);
        }
        self.transfer_to_higher_priority(common);
        self.last_at_heartbeat = common.log.last().index;
        self.compact_witnesses(common);
        self.send_heartbeats(common);
        common.schedule_heartbeat();
    }

    /// Returns the reason why the leader must step down, if any. A leader that cannot make progress
    /// must step down because it would otherwise prevent the election of a working leader.
    pub(crate) fn reason_to_step_down(&mut self, common: &mut Common) -> Option<StepDown> {
        let now = common.now.monotonic;
        common.last_contact = self.reached_by_quorum(common, now, |peer| peer.confirmed_at);
        let estimate = self.estimate_for_quorum(common);
        common.estimator = estimate.map_or(common.estimator, Estimator::new);
        self.track_disk_progress(common);
        if common.committed == common.log.last().index {
            self.committed_at = now;
        }
        let time_since = |time: u64| now.saturating_sub(time);
        let disk_lag_since = self.disk_lag.map_or(now, |lag| lag.since);
        let disk_lag_max = HUNG_DISK_TIMEOUTS * common.config.timing.election_nanos();
        let progress_at = self.committed_at.max(self.quorum_advanced_at(common));
        let progress_at = progress_at.min(self.successor_waits_since(common));
        if self.has_left(common) {
            Some(StepDown::NotAVoter)
        } else if common.no_step_down_before.is_some_and(|time| now < time) {
            None
        } else if estimate.is_none() {
            Some(StepDown::NoContact)
        } else if time_since(disk_lag_since) >= disk_lag_max {
            Some(StepDown::HungDisk)
        } else if time_since(progress_at) >= STALL_TIMEOUTS * common.election_timeout() {
            Some(StepDown::NoProgress)
        } else {
            None
        }
    }

    /// Excludes a pause of this process from the round-trip times. A running leader has an input in
    /// every heartbeat interval, so a gap of an election timeout is not caused by the network.
    pub(crate) fn detect_pause(&mut self, common: &Common, now: u64) {
        if now.saturating_sub(common.now.monotonic) >= common.config.timing.election_nanos() {
            for peer in self.progress.values_mut() {
                peer.estimator.skip_round_trip(now);
            }
        }
    }

    /// Raises the timeouts, once per term, if large entries arrive from an earlier leader. They may
    /// have filled a queue and delayed its heartbeats, which would recur when they are proposed
    /// again.
    pub(crate) fn handle_stale_message(&mut self, common: &Common, body: &Body) {
        let Body::AppendEntries(append) = body else {
            return;
        };
        let bytes = append.entries.iter().map(Entry::bytes).sum();
        if transfer_time(bytes) > common.election_timeout() && !self.has_seen_late_entries {
            self.has_seen_late_entries = true;
            for peer in self.progress.values_mut() {
                peer.estimator.estimate = peer.estimator.doubled(common.config.timing);
                peer.allowance = peer.estimator;
            }
        }
    }

    /// Returns how long this leader lets the followers elect a successor after it has stepped down.
    /// They may be far apart, so the delay doubles with each term that it has led in vain.
    pub(crate) fn campaign_delay(&self, common: &mut Common) -> u64 {
        if !self.followers_form_quorum(common) {
            return 0;
        }
        let terms_since_commit = common.term - common.log.term_at(common.committed).unwrap_or(0);
        common.failed_terms = (common.failed_terms + 1).min(terms_since_commit);
        let timeouts = self.progress.values().map(|peer| peer.timeout(common));
        timeouts
            .fold(0, u64::max)
            .saturating_mul(1 << common.failed_terms.min(16))
            .min(TIMEOUT_MAX)
    }

    fn followers_form_quorum(&self, common: &Common) -> bool {
        self.reached_by_quorum(common, 0, |peer| peer.is_in_contact(common).into()) > 0
    }

    /// Returns the estimate for the nearest quorum that may be reachable, or `None` if there is no
    /// such quorum (check-quorum, thesis §6.2).
    fn estimate_for_quorum(&self, common: &Common) -> Option<u64> {
        // A quorum selects the highest values, so negate the estimates.
        let negated = self.reached_by_quorum(common, u64::MAX, |peer| {
            if peer.may_be_reachable(common) {
                !peer.estimator.estimate
            } else {
                0
            }
        });
        (negated > 0).then_some(!negated)
    }

    /// Records the commit index if the leader's own disk has not synced up to that index yet. The
    /// record is cleared as soon as the disk reaches the recorded index, so that a disk that always
    /// lags slightly is not treated as stalled.
    fn track_disk_progress(&mut self, common: &Common) {
        let (committed, durable) = (common.committed, common.log.durable());
        self.disk_lag.take_if(|lag| lag.index <= durable);
        if self.disk_lag.is_none() && committed > durable {
            self.disk_lag = Some(DiskLag {
                index: committed,
                since: common.now.monotonic,
            });
        }
    }

    /// Returns the time at which a quorum was last receiving data, or the current time if a
    /// quorum already has the next entry to commit.
    fn quorum_advanced_at(&self, common: &Common) -> u64 {
        let now = common.now.monotonic;
        // An entry from an earlier term cannot be committed on its own.
        let next = self.term_start.max(common.committed + 1);
        // Count the leader toward the quorum, except when its disk lacks the next entry and the
        // followers form a quorum on their own. The exception exists because a different leader
        // would then be able to commit.
        let counts = common.log.durable() >= next || !self.followers_form_quorum(common);
        let own = if counts { now } else { 0 };
        self.reached_by_quorum(common, own, |peer| {
            if peer.match_index >= next {
                now
            } else if counts {
                peer.receiving_at()
            } else {
                // A stalled disk may also have stopped the transfer, so assume no progress.
                peer.advanced_at.unwrap_or(0)
            }
        })
    }

    /// Returns the time at which an ineligible leader started waiting for its disk to read the
    /// entries that a successor needs. Returns the current time if the leader is not waiting.
    fn successor_waits_since(&self, common: &Common) -> u64 {
        let waits = |id: MemberId, peer: &Progress| {
            peer.could_take_over(common, id)
                && peer.fetching == peer.next_index
                && !common.is_eligible_to_lead()
        };
        let waiting = self.progress.iter().filter(|(id, peer)| waits(**id, peer));
        let since = waiting.map(|(_, peer)| peer.progress_at).min();
        since.unwrap_or(common.now.monotonic)
    }

    /// Returns whether both of these conditions hold: the leader has attempted a leadership
    /// transfer, and the change that removes the leader from the voters is committed.
    fn has_left(&self, common: &Common) -> bool {
        let is_committed = common.log.membership_index() <= common.committed;
        let has_tried_transfer = self.last_transferee.is_some();
        is_committed && has_tried_transfer && !common.log.membership().votes(common.config.id)
    }
}
