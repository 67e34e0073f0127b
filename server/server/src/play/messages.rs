//! The messages on their way: each is found in the sender's record when it leaves, and in the recipient's when it arrives.

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::BytesMut;
use little_raft::cluster::{Codec, ReplicaId};
use little_raft_page::frame;
use little_raft_tools::record::player::{Body, Format, Message, VoteKind};

use super::look::millis;

/// Of the messages that replicate the log, one in this time is shown of each kind, in nanoseconds. There can be thousands.
pub const BUSY: u64 = 10_000_000;

/// The messages of a run.
#[derive(Default)]
pub struct Messages {
    sent: Vec<Sent>,
    /// By content, with the times.
    arrived: BTreeSet<(u64, u64)>,
    /// When the last of each kind was sent.
    last: HashMap<(ReplicaId, ReplicaId, &'static str), u64>,
}

struct Sent {
    content: u64,
    time: u64,
    from: ReplicaId,
    to: ReplicaId,
    kind: &'static str,
    /// Whether it was to leave after a flush. A newer reply may have taken its place.
    is_prepared: bool,
}

impl Messages {
    /// Takes in that a replica has sent this, or has prepared it. Returns whether it is shown.
    pub fn sent(&mut self, time: u64, message: &Message, is_prepared: bool) -> bool {
        let (from, to, kind) = (message.from, message.to, kind(&message.body));
        let last = self.last.entry((from, to, kind)).or_default();
        if !is_rare(&message.body) && time < last.saturating_add(BUSY) {
            return false;
        }
        *last = time;
        self.sent.push(Sent {
            content: content(message),
            time,
            from,
            to,
            kind,
            is_prepared,
        });
        true
    }

    /// Takes in that this has reached its recipient.
    pub fn arrived(&mut self, time: u64, message: &Message) {
        self.arrived.insert((content(message), time));
    }

    /// Returns all in the order in which they were sent. A message is left out if nobody knows whether it has arrived:
    /// `is_known` says whether a replica's record covers the time after this moment.
    pub fn matched(mut self, is_known: impl Fn(ReplicaId, u64) -> bool) -> Vec<frame::Message> {
        let mut all = Vec::new();
        for sent in self.sent {
            let same = (sent.content, 0)..=(sent.content, u64::MAX);
            let arrived = self.arrived.range(same).next().copied();
            if let Some(arrived) = &arrived {
                self.arrived.remove(arrived);
            } else if sent.is_prepared || !is_known(sent.to, sent.time) {
                continue;
            }
            all.push(frame::Message {
                from: sent.from.to_string(),
                to: sent.to.to_string(),
                kind: sent.kind.to_owned(),
                sent: millis(sent.time),
                // The clocks of machines differ a little.
                arrives: arrived.map(|(_, time)| millis(time.max(sent.time))),
            });
        }
        all.sort_by(|a, b| a.sent.total_cmp(&b.sent));
        all
    }
}

fn content(message: &Message) -> u64 {
    // The sender knows more about its entries than the recipient's record has.
    let mut recorded = BytesMut::new();
    message.encode_as(Format::Record, &mut recorded);
    let mut hasher = DefaultHasher::new();
    recorded.hash(&mut hasher);
    hasher.finish()
}

/// Whether each message of this kind is worth a look.
pub fn is_rare(body: &Body) -> bool {
    matches!(
        body,
        Body::RequestVote(_)
            | Body::RequestVoteReply(_)
            | Body::TimeoutNow
            | Body::Removed(_)
            | Body::Replaced(_)
            | Body::LaterStart(_)
    )
}

/// Returns the kind in the paper's words.
fn kind(body: &Body) -> &'static str {
    match body {
        Body::RequestVote(request) if request.kind == VoteKind::PreVote => "PreVote",
        Body::RequestVoteReply(reply) if reply.kind == VoteKind::PreVote => "PreVote reply",
        Body::RequestVote(_) => "RequestVote",
        Body::RequestVoteReply(_) => "RequestVote reply",
        Body::AppendEntries(_) => "AppendEntries",
        Body::Heartbeat(_) => "Heartbeat",
        Body::AppendEntriesReply(_) => "AppendEntries reply",
        Body::InstallSnapshot(_) => "InstallSnapshot",
        Body::InstallSnapshotReply(_) => "InstallSnapshot reply",
        Body::BeginLogAfter(_) => "BeginLogAfter",
        Body::Forward(_) => "Forward",
        Body::ForwardRefused(..) => "Forward refused",
        Body::ReadIndex(_) => "ReadIndex",
        Body::ReadIndexReply { .. } => "ReadIndex reply",
        Body::Ask(..) => "Ask",
        Body::Answer(..) => "Ask reply",
        Body::TimeoutNow => "TimeoutNow",
        Body::Removed(_) => "Removed",
        Body::Replaced(_) => "Replaced",
        Body::LaterStart(_) => "LaterStart",
        Body::Renew { .. } => "Renew",
    }
}
