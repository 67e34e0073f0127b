//! Outgoing messages, including those that are held back until a write is durable.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem::discriminant;

use crate::message::Body;
use crate::raft::Common;
use crate::{MemberId, Message};

#[derive(Clone, Debug, Hash)]
pub(crate) struct Outbox {
    /// Messages that cannot be sent until a write is durable, each with the number of that write.
    /// Invariant: ordered by write number.
    waiting: Vec<(u64, Box<Message>)>,
    /// The most recent request number. It starts at a random value, so that replies to an earlier
    /// process do not match.
    pub(crate) last_number: u64,
}

impl Outbox {
    pub(crate) fn new(last_number: u64) -> Self {
        Self {
            waiting: Vec::new(),
            last_number,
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
    pub(crate) fn send(&mut self, to: MemberId, body: Body) {
        self.send_in_term(self.term, to, body);
    }

    /// Sends a message with the given term. Only pre-vote replies use a term other than the current
    /// one.
    pub(crate) fn send_in_term(&mut self, term: u64, to: MemberId, body: Body) {
        let message = self.message(term, to, body);
        self.out.messages.push(message);
    }

    // ANCHOR: send_once_durable
    /// Sends a message as soon as the current term, vote and installed snapshot are durable.
    ///
    /// Only the latest message of each kind is kept per peer, so that the queue stays bounded while
    /// the disk is stalled.
    pub(crate) fn send_once_durable(&mut self, to: MemberId, body: Body) {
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

    /// Wraps `body` in an envelope.
    pub(crate) fn message(&self, term: u64, to: MemberId, body: Body) -> Box<Message> {
        Box::new(Message {
            cluster: self.config.cluster,
            from: self.config.id,
            to,
            process: self.config.process,
            term,
            body,
        })
    }
}
