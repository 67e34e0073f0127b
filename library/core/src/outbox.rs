//! Request numbers, and the messages that are held back until a write is durable.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem::discriminant;

use crate::Message;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Outbox {
    /// The messages that are held back, each with its write number. Invariant: ordered by number.
    waiting: Vec<(u64, Box<Message>)>,
    /// The most recent request number. It starts at a random value, so that replies to an earlier
    /// process do not match.
    last_number: u64,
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

    /// Holds a message back until `write` is durable. Only the latest message of each kind is kept
    /// per peer, so that the queue stays bounded while the disk is stalled.
    pub(crate) fn hold(&mut self, write: u64, message: Box<Message>) {
        let kind = |message: &Message| (message.to, discriminant(&message.body));
        let waiting = &mut self.waiting;
        waiting.retain(|(_, older)| kind(older) != kind(&message));
        waiting.push((write, message));
    }

    /// Returns the messages that were waiting for `write`. Those from before `term` are dropped,
    /// because their contents may be out of date.
    pub(crate) fn release(&mut self, write: u64, term: u64) -> impl Iterator<Item = Box<Message>> {
        let count = self.waiting.partition_point(|(needed, _)| *needed <= write);
        let durable = self.waiting.drain(..count).map(|(_, message)| message);
        durable.filter(move |message| message.term == term)
    }
}
