//! The messages that must not be sent until a write is durable.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem::discriminant;

use crate::{Message, Term, WriteId};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Outbox {
    /// Each message, with the id of the write that it waits for. Invariant: ordered by that id.
    waiting: Vec<(WriteId, Box<Message>)>,
}

impl Outbox {
    /// Defers a message until `write` is durable. Only the latest message of each kind is kept per
    /// peer, so that the queue stays bounded while the disk is stalled.
    pub(crate) fn defer(&mut self, write: WriteId, message: Box<Message>) {
        let kind = |message: &Message| (message.to, discriminant(&message.body));
        let waiting = &mut self.waiting;
        waiting.retain(|(_, older)| kind(older) != kind(&message));
        waiting.push((write, message));
    }

    /// Returns the messages that were waiting for `write`. Those from before `term` are dropped,
    /// because their contents may be out of date.
    pub(crate) fn release(
        &mut self,
        write: WriteId,
        term: Term,
    ) -> impl Iterator<Item = Box<Message>> {
        let count = self.waiting.partition_point(|(needed, _)| *needed <= write);
        let durable = self.waiting.drain(..count).map(|(_, message)| message);
        durable.filter(move |message| message.term() == term)
    }
}
