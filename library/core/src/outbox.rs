//! How messages are sent, and which of them wait for the disk (rule 1).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem::discriminant;

use crate::message::Body;
use crate::raft::Common;
use crate::{Message, ReplicaId, codec_struct};

#[derive(Clone, Debug, Hash)]
pub(crate) struct Outbox {
    /// Messages that may leave once the write with this number is durable. Invariant: the numbers rise.
    waiting: Vec<(u64, Box<Message>)>,
    /// The newest number of a request. Each start begins with another one, which leaves room for a billion requests a second. So no
    /// number is used twice.
    pub(crate) last_number: u64,
}

codec_struct! {
    Outbox { waiting, last_number }
}

impl Outbox {
    pub(crate) fn new(boot: u64) -> Self {
        Self {
            waiting: Vec::new(),
            last_number: boot,
        }
    }

    /// Returns a number for a request. The reply repeats it, so that replies are matched to requests (rule 7).
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

impl Common {
    pub(crate) fn send(&mut self, to: ReplicaId, body: Body) {
        self.send_in_term(self.term, to, body);
    }

    /// Sends a message in another term than this replica's, as only the reply to a pre-vote can have.
    pub(crate) fn send_in_term(&mut self, term: u64, to: ReplicaId, body: Body) {
        let message = self.message(term, to, body);
        self.out.messages.push(message);
    }

    /// Sends a message as soon as the current term, vote and beginning of the log are durable (rule 1).
    ///
    /// Only the newest message of each kind waits for each peer, because a disk may hang for long (rule 12).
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

    /// Sends the messages that waited for this write, except those of an earlier term: their promises no longer hold.
    pub(crate) fn send_waiting(&mut self, write: u64) {
        let (waiting, term) = (&mut self.outbox.waiting, self.term);
        let count = waiting.partition_point(|(needed, _)| *needed <= write);
        let durable = waiting.drain(..count).map(|(_, message)| message);
        let current = durable.filter(|message| message.term == term);
        self.out.messages.extend(current);
    }

    /// Sends a message to the replica with this data directory. The group may know the replica by another one.
    pub(crate) fn send_to_directory(&mut self, to: ReplicaId, directory_id: u64, body: Body) {
        let mut message = self.message(self.term, to, body);
        message.to_directory_id = Some(directory_id);
        self.out.messages.push(message);
    }

    /// Puts `body` into an envelope.
    pub(crate) fn message(&self, term: u64, to: ReplicaId, body: Body) -> Box<Message> {
        Box::new(Message {
            cluster: self.config.cluster,
            from: self.config.id,
            to,
            from_directory_id: self.config.directory_id,
            bound_in: self.bound_in(),
            to_directory_id: self.directory_id_of(to),
            boot: self.config.boot,
            term,
            body,
        })
    }
}
