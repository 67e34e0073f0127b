//! The leader: how it begins its term, what it does at every heartbeat, and when it steps down (rule 6).
//! `replication.rs` has its log replication.

use alloc::collections::BTreeMap;

use bytes::Bytes;

use crate::message::Body;
use crate::progress::Progress;
use crate::proposals::Prefix;
use crate::raft::Common;
use crate::transfer::Transfer;
use crate::{Entry, EntryKind, Position, Proposal, ReplicaId, StepDown, codec_struct};

/// The state of a leader (Raft, figure 2: volatile state on leaders).
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Leader {
    /// The progress of each other member.
    pub(crate) progress: BTreeMap<ReplicaId, Progress>,
    /// The first index of this term.
    pub(crate) term_start: u64,
    /// The bytes of all uncommitted entries.
    pub(crate) uncommitted_bytes: usize,
    /// The prefixes of the proposals' numbers in this term.
    pub(crate) prefixes: BTreeMap<u32, Prefix>,
    /// The leadership transfer that is under way.
    pub(crate) transfer: Option<Transfer>,
    /// The last replica that got a TimeoutNow in this term.
    pub(crate) last_transferee: Option<ReplicaId>,
    /// A committed index that this leader's own disk has not flushed, and since when.
    pub(crate) disk_behind: Option<(u64, u64)>,
    /// When an entry was last committed, or all entries were.
    pub(crate) committed_at: u64,
    /// The last index at the last heartbeat. A follower that has it has caught up.
    pub(crate) last_at_heartbeat: u64,
    /// Before this time, leadership is not transferred to a voter with a higher priority.
    pub(crate) no_priority_transfer_before: u64,
}

codec_struct! {
    Leader {
        progress, term_start, uncommitted_bytes, prefixes, transfer, last_transferee, disk_behind, committed_at, last_at_heartbeat,
        no_priority_transfer_before
     }
}

impl Leader {
    /// Begins a term with an empty entry, because entries of earlier terms can only commit together with one of this
    /// term (Raft, section 8).
    pub(crate) fn new(common: &mut Common) -> Self {
        let (now, last) = (common.now.monotonic, common.log.last().index);
        let members = common.log.membership().members.iter();
        let peers = members.filter(|member| member.id != common.config.id);
        let progress = peers.map(|peer| (peer.id, Progress::new(last, now)));
        let mut leader = Self {
            progress: progress.collect(),
            term_start: last + 1,
            uncommitted_bytes: common.log.cached_bytes(common.committed + 1, last),
            committed_at: now,
            last_at_heartbeat: last + 1,
            no_priority_transfer_before: now + common.priority_transfer_interval(),
            ..Self::default()
        };
        leader.append(common, 0, Proposal::new(EntryKind::Noop, 0, Bytes::new()));
        // The commit of this entry tells each follower that its proposals to former leaders are lost.
        for progress in leader.progress.values_mut() {
            progress.awaited_commit = leader.term_start;
        }
        leader
    }

    /// Appends an entry to this leader's log. It is sent when the outputs are taken.
    pub(crate) fn append(&mut self, common: &mut Common, number: u64, proposal: Proposal) {
        let entry = Entry {
            position: Position::new(common.log.last().index + 1, common.term),
            proposal: number,
            kind: proposal.kind,
            time: common.log.time.max(common.now.wall),
            checksum: proposal.checksum,
            payload: proposal.payload,
        };
        self.uncommitted_bytes += entry.bytes();
        common.append_entry(entry);
    }

    /// Handles a message whose sender has the same term.
    pub(crate) fn handle(&mut self, common: &mut Common, from: ReplicaId, body: Body) {
        match body {
            Body::AppendEntriesReply(reply) => {
                self.handle_append_entries_reply(common, from, reply);
            }
            Body::InstallSnapshotReply(reply) => common.out.snapshot_replies.push((from, reply)),
            Body::Forward(forward) => self.handle_forward(common, from, forward),
            Body::ReadIndex(number) => self.handle_read_index(common, from, number),
            Body::Ask(number, question) if self.progress.contains_key(&from) => {
                common.take_question(from, number, question);
            }
            Body::Ask(..) => {}
            // A term has only one leader, and it needs no snapshot.
            Body::AppendEntries(_) | Body::Heartbeat(_) => {}
            Body::TimeoutNow | Body::InstallSnapshot(_) | Body::BeginLogAfter(_) => {}
            // These answer requests from before this replica led.
            Body::RequestVoteReply(_) | Body::ForwardRefused(..) => {}
            Body::ReadIndexReply { .. } | Body::Answer(..) => {}
            // `raft.rs` handles these in any term.
            Body::RequestVote(_) | Body::LaterStart(_) => {}
            Body::Removed(_) | Body::Replaced(_) | Body::Renew { .. } => {}
        }
    }

    /// Does the work that is due at every heartbeat.
    pub(crate) fn heartbeat_timeout(&mut self, common: &mut Common) {
        let now = common.now.monotonic;
        self.transfer.take_if(|transfer| now >= transfer.until);
        self.hand_over_if_unable_to_lead(common);
        if self.transfer.is_none() {
            // A transfer that has failed may have held it up.
            self.continue_change(common);
            self.bind_and_promote_members(common);
        }
        self.transfer_to_higher_priority(common);
        self.last_at_heartbeat = common.log.last().index;
        self.compact_witnesses(common);
        self.send_heartbeats(common);
        common.schedule_heartbeat();
    }

    /// Returns why this leader must step down, if it must. Otherwise it would keep others from leading.
    pub(crate) fn reason_to_step_down(&mut self, common: &mut Common) -> Option<StepDown> {
        let now = common.now.monotonic;
        let election = common.config.timing.election_nanos();
        common.last_contact = self.reached_by_quorum(common, now, |peer| peer.last_contact);
        self.watch_own_disk(common);
        if common.committed == common.log.last().index {
            self.committed_at = now;
        }
        let time_since = |time: u64| now.saturating_sub(time);
        let disk_behind_since = self.disk_behind.map_or(now, |(_, since)| since);
        let progress_at = self.committed_at.max(self.quorum_advanced_at(common));
        let progress_at = progress_at.min(self.successor_waits_since(common));
        if self.has_left(common) {
            Some(StepDown::NotAVoter)
        } else if common.no_step_down_before.is_some_and(|time| now < time) {
            None
        } else if time_since(common.last_contact) >= election {
            Some(StepDown::NoContact)
        } else if time_since(disk_behind_since) >= election {
            Some(StepDown::SlowDisk)
        } else if time_since(progress_at) >= 5 * election {
            Some(StepDown::NoProgress)
        } else {
            None
        }
    }

    /// Notes the committed index if this leader's own disk has not flushed it. The note stays until that index is
    /// flushed, so a disk that is always a little behind does not count as one that hangs.
    fn watch_own_disk(&mut self, common: &Common) {
        let (committed, durable) = (common.committed, common.log.durable());
        self.disk_behind.take_if(|(index, _)| *index <= durable);
        if self.disk_behind.is_none() && committed > durable {
            self.disk_behind = Some((committed, common.now.monotonic));
        }
    }

    /// Returns when a quorum last took new entries. That is now, if a quorum has the next entry to commit.
    fn quorum_advanced_at(&self, common: &Common) -> u64 {
        let now = common.now.monotonic;
        // Rule 4: an entry of an earlier term does not commit alone.
        let next = self.term_start.max(common.committed + 1);
        // This leader counts, unless its own disk lacks the next entry and the others are a quorum without it: then
        // another leader could commit.
        let others = self.reached_by_quorum(common, 0, |peer| peer.last_contact);
        let others_suffice = now < others + common.config.timing.election_nanos();
        let counts = common.log.durable() >= next || !others_suffice;
        let own = if counts { now } else { 0 };
        self.reached_by_quorum(common, own, |peer| {
            if peer.match_index >= next {
                now
            } else {
                peer.advanced_at.unwrap_or(0)
            }
        })
    }

    /// An elected replica that isn't able to lead has to bring the log of a successor up to date. Returns since when its
    /// disk has not given it the entries for that, or the present time.
    fn successor_waits_since(&self, common: &Common) -> u64 {
        let waits = |id: ReplicaId, peer: &Progress| {
            peer.could_take_over(common, id)
                && peer.fetching == peer.next_index
                && !common.is_able_to_lead()
        };
        let waiting = self.progress.iter().filter(|(id, peer)| waits(**id, peer));
        let since = waiting.map(|(_, peer)| peer.progress_at).min();
        since.unwrap_or(common.now.monotonic)
    }

    /// Whether a membership in which this leader does not vote is committed, and another could have taken over.
    fn has_left(&self, common: &Common) -> bool {
        let is_committed = common.log.membership_index() <= common.committed;
        let has_handed_over = self.last_transferee.is_some();
        is_committed && has_handed_over && !common.log.membership().is_voter(common.config.id)
    }
}
