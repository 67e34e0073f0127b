//! How commands get into the log. A follower forwards them to the leader (thesis, section 6.2).
//!
//! Upholds rule 9: an unknown outcome is reported as unknown.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::leader::Leader;
use crate::message::{Body, Forward};
use crate::raft::{Common, Raft, ServerState};
use crate::{
    Change, ChangeError, Codec, Conditions, Entry, EntryKind, Position, Proposal, Refusal,
    ReplicaId, codec_struct,
};

/// The proposals and questions that were forwarded to the leader and have no reply yet.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Forwards {
    /// By sequence number, and so in the order in which they were sent.
    open: BTreeMap<u64, Forwarded>,
    /// The bytes of all.
    bytes: usize,
}

#[derive(Clone, Debug, Hash)]
struct Forwarded {
    ticket: u64,
    bytes: usize,
    sent: u64,
}

codec_struct! {
    Forwards { open, bytes }
    Forwarded { ticket, bytes, sent }
}

impl Raft {
    /// Appends a proposal to the log if this replica leads, or forwards it to the leader.
    pub(crate) fn propose(&mut self, ticket: u64, proposal: Proposal) {
        let common = &mut self.common;
        let outcome = if common.config.witness && proposal.kind != EntryKind::Membership {
            Err(Refusal::Witness)
        } else if let ServerState::Leader(leader) = &mut self.state {
            leader.propose(common, proposal)
        } else if let Some(leader) = common.leader {
            if let Some(sequence) = common.open_forward(ticket, proposal.payload.len()) {
                // The reply brings the outcome.
                let forward = Forward { sequence, proposal };
                return common.send(leader, Body::Forward(forward));
            }
            Err(Refusal::Busy)
        } else {
            Err(Refusal::NoLeader)
        };
        common.out.proposed.push((ticket, outcome));
    }
}

impl Leader {
    /// Appends a proposal to the log, or returns why it can't.
    fn propose(&mut self, common: &mut Common, proposal: Proposal) -> Result<Position, Refusal> {
        if !common.accepting {
            return Err(Refusal::DiskFull);
        }
        if self.transfer.is_some() || !common.is_fit() {
            return Err(Refusal::Transferring);
        }
        if self.uncommitted_bytes >= common.config.uncommitted_bytes_max {
            return Err(Refusal::Busy);
        }
        proposal.conditions.check(common)?;
        if proposal.kind != EntryKind::Membership {
            return Ok(self.append(common, proposal));
        }
        let changes = Vec::<Change>::from_bytes(proposal.payload);
        let changes = changes.or(Err(Refusal::Change(ChangeError::Unreadable)))?;
        self.change_membership(common, &changes)
    }

    /// Appends a forwarded proposal, and replies with its position.
    ///
    /// Rule 9: only rising sequence numbers are accepted, so a repeated message never appends the proposal twice. That holds
    /// for each start, also if the member was removed and has come back.
    pub(crate) fn handle_forward(
        &mut self,
        common: &mut Common,
        from: ReplicaId,
        forward: Forward,
    ) {
        let Forward { sequence, proposal } = forward;
        if !self.progress.contains_key(&from) {
            return;
        }
        let origin = (from, common.start_of(from));
        let newest = self.forwarded.entry(origin).or_default();
        if sequence <= *newest {
            return;
        }
        *newest = sequence;
        let outcome = self.propose(common, proposal);
        if let (Ok(position), Some(progress)) = (&outcome, self.progress.get_mut(&from)) {
            progress.awaited_commit = position.index;
        }
        common.send(from, Body::ForwardReply(sequence, outcome));
    }
}

impl Conditions {
    fn check(&self, common: &Common) -> Result<(), Refusal> {
        let (term, version) = (common.term, common.log.membership().version);
        let index = common.log.last().index + 1;
        let hold = self.leader_term.is_none_or(|wanted| wanted == term)
            && self.members_version.is_none_or(|wanted| wanted == version)
            && self.index_max.is_none_or(|max| index <= max);
        if hold {
            return Ok(());
        }
        Err(Refusal::Condition(Conditions {
            leader_term: Some(term),
            members_version: Some(version),
            index_max: Some(index),
        }))
    }
}

impl Common {
    /// Returns the number for something that is forwarded to the leader, unless too many bytes are under way.
    pub(crate) fn open_forward(&mut self, ticket: u64, payload_bytes: usize) -> Option<u64> {
        self.abandon_lost_forwards();
        if self.forwards.bytes >= self.config.uncommitted_bytes_max {
            return None;
        }
        let sequence = self.outbox.next_number();
        let bytes = payload_bytes + Entry::OVERHEAD_BYTES;
        self.forwards.bytes += bytes;
        let sent = self.now.monotonic;
        let forwarded = Forwarded {
            ticket,
            bytes,
            sent,
        };
        self.forwards.open.insert(sequence, forwarded);
        Some(sequence)
    }

    /// Returns the ticket of something that was forwarded and has its reply now.
    pub(crate) fn close_forward(&mut self, sequence: u64) -> Option<u64> {
        let forwarded = self.forwards.open.remove(&sequence)?;
        self.forwards.bytes -= forwarded.bytes;
        Some(forwarded.ticket)
    }

    pub(crate) fn handle_forward_reply(
        &mut self,
        sequence: u64,
        outcome: Result<Position, Refusal>,
    ) {
        if let Some(ticket) = self.close_forward(sequence) {
            self.out.proposed.push((ticket, outcome));
        }
    }

    /// The leader is lost. The outcome of all forwarded proposals without a reply is unknown.
    pub(crate) fn abandon_forwards(&mut self) {
        self.abandon_forwards_sent_by(u64::MAX);
    }

    /// A leader replies at once. If there is no reply for ten election timeouts, the proposal or its reply is lost, and
    /// must not count against the limit any longer.
    fn abandon_lost_forwards(&mut self) {
        let reply_max = 10 * self.config.timing.election_nanos();
        if let Some(time) = self.now.monotonic.checked_sub(reply_max) {
            self.abandon_forwards_sent_by(time);
        }
    }

    fn abandon_forwards_sent_by(&mut self, time: u64) {
        let is_due = |(_, forwarded): &(&u64, &Forwarded)| forwarded.sent <= time;
        while let Some((&sequence, _)) = self.forwards.open.first_key_value().filter(is_due) {
            self.handle_forward_reply(sequence, Err(Refusal::Unknown));
        }
    }
}
