//! Messages in transit.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use littleraft_core::message::{AppendEntries, Body, Heartbeat};
use littleraft_core::{Instant, Message, ReplicaId};

use crate::replica::host_of;

/// A message in transit.
#[derive(Clone)]
pub struct Envelope {
    message: Arc<Message>,
    /// A hash of the message without its timestamp.
    digest: u64,
    sent_at: Instant,
}

impl Envelope {
    pub(crate) fn new(mut message: Message) -> Self {
        // The model chooses which timer fires, so measured delays would only multiply the states.
        match &mut message.body {
            Body::RequestVote(request) => {
                request.sent_at = Instant::MAX;
                request.timeout_estimate = Duration::ZERO;
            }
            Body::AppendEntries(AppendEntries { header, .. })
            | Body::Heartbeat(Heartbeat { header, .. }) => {
                header.timeout_estimate = Duration::ZERO;
                header.transfer_allowance = Duration::ZERO;
            }
            _ => {}
        }
        let sent_at = timestamp(&mut message.body).map_or(Instant::ZERO, std::mem::take);
        let mut hasher = DefaultHasher::new();
        message.hash(&mut hasher);
        if let Some(field) = timestamp(&mut message.body) {
            *field = sent_at;
        }
        let digest = hasher.finish();
        let message = Arc::new(message);
        Self { message, digest, sent_at }
    }

    pub(crate) fn message(&self) -> &Message {
        &self.message
    }

    /// Returns the hosts of the sender and the receiver.
    pub(crate) fn link(&self) -> (ReplicaId, ReplicaId) {
        (host_of(self.message.from), host_of(self.message.to))
    }

    /// Returns a key that identifies the message, with its timestamp relative to `now`.
    pub(crate) fn key(&self, now: u64) -> (u64, u64) {
        (self.digest, now - self.sent_at.as_nanos())
    }
}

/// Returns the timestamp of a request, or the request timestamp that is echoed in a reply.
fn timestamp(body: &mut Body) -> Option<&mut Instant> {
    match body {
        Body::AppendEntries(append) => Some(&mut append.header.sent_at),
        Body::Heartbeat(heartbeat) => Some(&mut heartbeat.header.sent_at),
        Body::AppendEntriesReply(reply) => Some(&mut reply.request.sent_at),
        _ => None,
    }
}

impl PartialEq for Envelope {
    fn eq(&self, other: &Self) -> bool {
        (self.digest, self.sent_at) == (other.digest, other.sent_at)
    }
}

impl Eq for Envelope {}

impl fmt::Debug for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Message { from, to, term, body, .. } = &*self.message;
        let from = from.directory_id;
        let to = to.directory_id;
        write!(f, "{from} -> {to} in term {term}: {body:?}")
    }
}
