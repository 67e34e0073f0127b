//! Outgoing messages, including those that are held back until a write is durable.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem::discriminant;

use crate::message::Body;
use crate::raft::Common;
use crate::{Message, ReplicaId};

#[derive(Clone, Debug, Hash)]
pub(crate) struct Outbox {
    /// Messages that cannot be sent until a write is durable, each with the number of that write.
    /// Invariant: ordered by write number.
    waiting: Vec<(u64, Box<Message>)>,
    /// The most recent request number. The counter starts at the incarnation number, which is
    /// normally the startup time in nanoseconds. Numbers are therefore never reused after a
    /// restart, unless the replica sent more than a billion requests per second before the restart.
    pub(crate) last_number: u64,
}

impl Outbox {
    pub(crate) fn new(incarnation: u64) -> Self {
        Self {
            waiting: Vec::new(),
            last_number: incarnation,
        }
    }

    /// Returns a new request number. Replies echo it, so that they can be matched to their
    /// requests.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

impl Common {
    pub(crate) fn send(&mut self, to: ReplicaId, body: Body) {
        self.send_in_term(self.term, to, body);
    }

    /// Sends a message with the given term. Only pre-vote replies use a term other than the current
    /// one.
    pub(crate) fn send_in_term(&mut self, term: u64, to: ReplicaId, body: Body) {
        let message = self.message(term, to, body);
        self.out.messages.push(message);
    }

    // ANCHOR: send_once_durable
    /// Sends a message as soon as the current term, vote and snapshot metadata are durable.
    ///
    /// Only the latest message of each kind is kept per peer, so that the queue stays bounded while
    /// the disk is stalled.
    pub(crate) fn send_once_durable(&mut self, to: ReplicaId, body: Body) {
        let message = self.message(self.term, to, body);
        if self.disk.is_hard_state_durable() {
            self.out.messages.push(message);
            return;
        }
        let kind = |message: &Message| (message.to, discriminant(&message.body));
        let waiting = &mut self.outbox.waiting;
        waiting.retain(|(_, older)| kind(older) != kind(&message));
        waiting.push((self.disk.hard_state_write, message));
    }
    // ANCHOR_END: send_once_durable

    /// Sends the messages that were waiting for `write`. Messages from earlier terms are dropped,
    /// because their contents may be out of date.
    pub(crate) fn send_waiting(&mut self, write: u64) {
        let (waiting, term) = (&mut self.outbox.waiting, self.term);
        let count = waiting.partition_point(|(needed, _)| *needed <= write);
        let durable = waiting.drain(..count).map(|(_, message)| message);
        let current = durable.filter(|message| message.term == term);
        self.out.messages.extend(current);
    }

    /// Sends a message to a specific data directory, which may differ from the one that the member
    /// is bound to.
    pub(crate) fn send_to_directory(&mut self, to: ReplicaId, directory_id: u64, body: Body) {
        let mut message = self.message(self.term, to, body);
        message.to_directory_id = Some(directory_id);
        self.out.messages.push(message);
    }

    /// Wraps `body` in an envelope.
    pub(crate) fn message(&self, term: u64, to: ReplicaId, body: Body) -> Box<Message> {
        // Only the directory that has the vote may count it, even if it is not a known member.
        let grants_vote = matches!(&body, Body::RequestVoteReply(reply) if reply.is_vote());
        let voted_for = self
            .vote
            .filter(|_| grants_vote)
            .map(|vote| vote.directory_id);
        Box::new(Message {
            cluster: self.config.cluster,
            instance: self.instance(),
            from: self.config.id,
            to,
            from_directory_id: self.config.directory_id,
            bound_in: self.bound_in(),
            to_directory_id: voted_for.or(self.directory_id_of(to)),
            incarnation: self.config.incarnation,
            term,
            body,
        })
    }
}
