//! Checks that a leader commits an entry as soon as a quorum has acknowledged it, and steps down
//! when it loses contact with a quorum.

use std::collections::BTreeMap;

use littleraft::membership::ReplicaId;
use littleraft::status::State;
use littleraft_core::message::{AppendOutcome, Body, InstallSnapshot};
use littleraft_core::{Entry, Index, MemberId, Membership, Message};

use super::quorum::has_quorum;
use super::{ReplicaModel, Step};
use crate::clock::{MILLI, SECOND};
use crate::report::{Violation, ensure};

/// The time within which a leader without quorum contact must step down. It exceeds the maximum
/// election timeout plus one heartbeat interval.
const STEP_DOWN_NANOS: u64 = 800 * MILLI;
/// The lowest supported bandwidth, in bytes per second.
const BANDWIDTH_MIN: u64 = 16 << 10;

/// The leader's view of a member.
#[derive(Clone, Copy, Debug)]
struct Peer {
    id: MemberId,
    process: u64,
    received_at: u64,
    matched: u64,
    /// The time that the largest message to the member would take at the lowest bandwidth.
    transfer: u64,
    /// The election timeout that the round trips to the member require.
    estimate: u64,
}

impl Peer {
    fn expect_transfer(&mut self, bytes: usize) {
        self.transfer = self.transfer.max(bytes as u64 * SECOND / BANDWIDTH_MIN);
    }
}

/// The replies that a leader has received in its current term.
#[derive(Debug)]
struct Leadership {
    term: u64,
    incarnation: u64,
    /// The members in the order of the leader's membership.
    peers: Vec<Peer>,
}

#[derive(Debug, Default)]
pub(super) struct Leading {
    leaderships: BTreeMap<ReplicaId, Leadership>,
}

impl Leading {
    /// Records a received message.
    pub(super) fn record_message(&mut self, now: u64, message: &Message) {
        let Some(leadership) = self.leaderships.get_mut(&message.to.replica) else {
            return;
        };
        let mut peers = leadership.peers.iter_mut();
        let Some(peer) = peers.find(|peer| peer.id == message.from) else {
            return;
        };
        if message.process != peer.process {
            // A restarted follower may have lost entries that were not durable.
            peer.process = message.process;
            peer.matched = 0;
        }
        if let Body::InstallSnapshotReply(_) = message.body {
            peer.expect_transfer(InstallSnapshot::DATA_BYTES_MAX);
        }
        if let Body::AppendEntriesReply(reply) = &message.body
            && leadership.term == message.term
        {
            peer.received_at = now;
            peer.estimate = reply.request.timeout_estimate.as_nanos() as u64;
            if let AppendOutcome::Matched(Index(index)) = reply.outcome {
                peer.matched = peer.matched.max(index);
            }
        }
    }

    pub(super) fn check_step(
        &mut self,
        step: &Step<'_>,
        replica: &ReplicaModel,
    ) -> Result<(), Violation> {
        if step.raft.state() != State::Leader {
            self.leaderships.remove(&step.id);
            return Ok(());
        }
        let term = step.raft.term();
        let incarnation = replica.incarnation;
        let leadership = self.leaderships.entry(step.id).or_insert(Leadership {
            term,
            incarnation,
            peers: Vec::new(),
        });
        if (leadership.term, leadership.incarnation) != (term, incarnation) {
            leadership.term = term;
            leadership.incarnation = incarnation;
            leadership.peers.clear();
        }
        leadership.update_peers(step.now, step.raft.membership());
        for message in step.sends {
            leadership.record_send(message);
        }
        leadership.check_prompt_commit(step)?;
        leadership.check_contact(step, replica)
    }
}

impl Leadership {
    /// Updates the member list. A newly added member is treated as if it had just replied to the
    /// leader.
    fn update_peers(&mut self, now: u64, membership: &Membership) {
        if membership.ids().eq(self.peers.iter().map(|peer| peer.id)) {
            return;
        }
        let new =
            |id| Peer { id, process: 0, received_at: now, matched: 0, transfer: 0, estimate: 0 };
        let peers = membership.ids().map(|id| self.peer(id).copied().unwrap_or(new(id)));
        self.peers = peers.collect();
    }

    fn record_send(&mut self, message: &Message) {
        let peer = self.peers.iter_mut().find(|peer| peer.id == message.to);
        if let (Some(peer), Body::AppendEntries(append)) = (peer, &message.body) {
            peer.expect_transfer(append.entries.iter().map(Entry::bytes).sum());
        }
    }

    fn peer(&self, id: MemberId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    fn check_prompt_commit(&self, step: &Step<'_>) -> Result<(), Violation> {
        let raft = step.raft;
        let last = raft.last().index;
        let has = |id, index| {
            if id == raft.config().id {
                raft.durable_index() >= index
            } else {
                self.peer(id).is_some_and(|peer| (index..=last).contains(&peer.matched))
            }
        };
        let is_committable =
            |index: u64| index > raft.commit_index() && raft.term_at(index) == Some(raft.term());
        let matched = self.peers.iter().map(|peer| peer.matched);
        let overdue = matched.chain([raft.durable_index()]).find(|&index| {
            is_committable(index) && has_quorum(raft.membership(), |id| has(id, index))
        });
        ensure(overdue.is_none(), "prompt commit", || {
            let id = step.id;
            format!("{id} has not committed {overdue:?}, although a quorum acknowledged it")
        })
    }

    /// Checks that a quorum has recently replied to the leader. The limit grows with the effective
    /// election timeout, and up to five times with the size of the messages.
    fn check_contact(&self, step: &Step<'_>, replica: &ReplicaModel) -> Result<(), Violation> {
        let now = step.now;
        let timing = step.raft.config().timing;
        let increase = step.raft.election_timeout() - timing.election;
        let limit = STEP_DOWN_NANOS + 2 * increase.as_nanos() as u64;
        // Entries that are sent after a pause get their transfer time, until the next heartbeat.
        let transfer = self.peers.iter().map(|peer| peer.transfer).max();
        let delay = transfer.unwrap_or(0).min(4 * limit) + timing.heartbeat.as_nanos() as u64;
        let is_awake = now.saturating_sub(replica.awake_since) > 20 * MILLI + delay;
        // The leader's own timeout is that of the nearest quorum, so a distant member has longer.
        let has_replied = |peer: &Peer| {
            let limit = limit.max(2 * peer.estimate);
            peer.received_at + limit + peer.transfer.min(4 * limit) >= now
        };
        let is_in_contact = |id| id == replica.id || self.peer(id).is_some_and(has_replied);
        let has_contact = has_quorum(step.raft.membership(), is_in_contact);
        ensure(has_contact || !is_awake, "contact", || {
            let id = step.id;
            let millis = limit / MILLI;
            format!("{id} is still leader after {millis} ms without replies from a quorum")
        })
    }
}
