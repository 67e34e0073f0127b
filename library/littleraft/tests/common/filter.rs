//! A transport that loses selected messages.

use std::io;

use littleraft::transport::{Cluster, Inbox, Message};
use littleraft_core::message::Body;

/// Sends only the messages that the function accepts.
pub struct Filter<C>(pub C, pub fn(&Body) -> bool);

impl<C: Cluster> Cluster for Filter<C> {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.0.start(inbox)
    }

    fn send(&self, address: &str, message: Box<Message>) {
        if self.1(&message.body) {
            self.0.send(address, message);
        }
    }

    fn max_message_bytes(&self) -> usize {
        self.0.max_message_bytes()
    }
}
