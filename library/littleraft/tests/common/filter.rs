//! A transport that loses or alters selected messages.

use std::io;

use littleraft::Cluster;
use littleraft::transport::{Inbox, Message};
use littleraft_core::message::Body;

/// Sends only the messages that `accepts` returns `true` for.
pub struct Filter<C> {
    link: C,
    accepts: fn(&Body) -> bool,
    edit: fn(&mut Body),
}

impl<C> Filter<C> {
    pub fn new(link: C, accepts: fn(&Body) -> bool) -> Self {
        Self { link, accepts, edit: |_| {} }
    }

    /// Sends all messages, after `edit` has changed them.
    pub fn editing(link: C, edit: fn(&mut Body)) -> Self {
        Self { link, accepts: |_| true, edit }
    }
}

impl<C: Cluster> Cluster for Filter<C> {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.link.start(inbox)
    }

    fn send(&self, address: &str, message: Message) {
        if (self.accepts)(&message.contents().body) {
            let mut contents = message.into_contents();
            (self.edit)(&mut contents.body);
            self.link.send(address, contents.into());
        }
    }

    fn max_message_bytes(&self) -> usize {
        self.link.max_message_bytes()
    }
}
