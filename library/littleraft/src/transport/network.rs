//! The sending side of the transport.

use littleraft_core::Message;

use super::cluster::Cluster;
use crate::status::Event;
use crate::status::event::observer::Observer;

/// The sending side of the transport, which the Raft loop and the log worker share.
pub(crate) struct Network {
    pub(crate) cluster: Box<dyn Cluster>,
    pub(crate) observer: Observer,
}

impl Network {
    /// Returns the size limit of an encoded command, or of the answer to a leader query.
    pub(crate) fn max_payload_bytes(&self) -> usize {
        let max_bytes = self.cluster.max_message_bytes();
        max_bytes - (2 * Message::OVERHEAD_BYTES).min(max_bytes / 2)
    }

    pub(crate) fn send(&self, address: &str, message: Box<Message>) {
        self.cluster.send(address, super::Message(message));
    }

    /// Also reports the traffic. The recipient must be known, because a listener may keep state per
    /// id.
    pub(crate) fn send_to_member(&self, address: &str, message: Box<Message>) {
        if self.observer.has_listener() {
            self.observer.emit(&Event::Sent { to: message.to.replica, bytes: message.bytes() });
        }
        self.send(address, message);
    }
}
