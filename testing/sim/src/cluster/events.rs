//! The event log of the cluster.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;
use littleraft::transport::Message;
use littleraft_core::Codec;

use super::world::{SimEvent, World};

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Logs an event before it is processed. Events that are not handled here are logged by the
    /// code that processes them.
    pub(super) fn note(&mut self, due: &SimEvent) {
        let (now, journal) = (self.now, &mut self.journal);
        match due {
            SimEvent::Run { id, task, .. } => {
                let kind = task.kind;
                journal.count(now, [*id, kind as u64, 0], format_args!("{id} {kind:?}"));
            }
            SimEvent::Wake { id, .. } => {
                journal.count(now, [*id, 0, 1], format_args!("{id} wakes up"))
            }
            SimEvent::Repair(id) => journal.note(now, format_args!("{id} is repaired")),
            _ => {}
        }
    }

    /// Encodes and decodes a message, as the real transport does.
    pub(super) fn carried(&mut self, message: &Message) -> Message {
        let bytes = message.to_bytes();
        self.journal.received(self.now, message, &bytes);
        Message::from_bytes(bytes).expect("encoded message should decode")
    }
}
