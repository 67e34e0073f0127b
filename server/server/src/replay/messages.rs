//! Matches each message in the sender's recording with its arrival in the recipient's recording.

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use little_raft::cluster::ReplicaId;
use little_raft_dashboard::frame;
use little_raft_tools::record::player::{Body, Message, VoteKind, body, recorded};

use super::replica_view::millis;

/// The sampling interval for each kind of replication message, in nanoseconds. Sampling is needed
/// because a replica can send thousands of these messages per second.
pub const BUSY: u64 = 10_000_000;

/// The messages of a run.
#[derive(Default)]
pub struct Messages {
    sent: Vec<Sent>,
    /// The content hash and time of each arrival.
    arrived: BTreeSet<(u64, u64)>,
    /// The last send time per sender, recipient and kind.
    last: HashMap<(ReplicaId, ReplicaId, &'static str), u64>,
}

struct Sent {
    content: u64,
    time: u64,
    from: ReplicaId,
    to: ReplicaId,
    kind: &'static str,
    /// Whether the message was held back until the log was synced. Such a message may never have
    /// been sent, because a newer reply can supersede it while it is held back.
    is_prepared: bool,
}

impl Messages {
    /// Records that a replica sent or prepared a message. Returns whether the message is shown.
    pub fn sent(&mut self, time: u64, message: &Message, is_prepared: bool) -> bool {
        let (from, to, kind) = (message.from, message.to, kind(body(message)));
        let last = self.last.entry((from, to, kind)).or_default();
        if !is_rare(body(message)) && time < last.saturating_add(BUSY) {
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

    /// Records the arrival of a message.
    pub fn arrived(&mut self, time: u64, message: &Message) {
        self.arrived.insert((content(message), time));
    }

    /// Returns the messages in the order in which they were sent, omitting messages whose delivery
    /// is unknown. `is_known` returns whether a replica's recording covers the period after a given
    /// time.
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
                // Compensate for clock skew between hosts.
                arrives: arrived.map(|(_, time)| millis(time.max(sent.time))),
            });
        }
        all.sort_by(|a, b| a.sent.total_cmp(&b.sent));
        all
    }
}

fn content(message: &Message) -> u64 {
    let mut hasher = DefaultHasher::new();
    recorded(message).hash(&mut hasher);
    hasher.finish()
}

/// Returns whether messages of this kind are rare enough to show all of them.
pub fn is_rare(body: &Body) -> bool {
    matches!(
        body,
        Body::RequestVote(_)
            | Body::RequestVoteReply(_)
            | Body::TimeoutNow
            | Body::Removed(_)
            | Body::Replaced(_)
            | Body::LaterIncarnation(_)
    )
}

/// Returns the message's name, following the Raft paper.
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
        Body::ForwardRejected(..) => "Forward rejected",
        Body::ReadIndex(_) => "ReadIndex",
        Body::ReadIndexReply { .. } => "ReadIndex reply",
        Body::Query(..) => "Query",
        Body::Duplicate(_) => "Duplicate",
        Body::Answer(..) => "Query reply",
        Body::TimeoutNow => "TimeoutNow",
        Body::Removed(_) => "Removed",
        Body::Replaced(_) => "Replaced",
        Body::LaterIncarnation(_) => "LaterIncarnation",
        Body::Readmit { .. } => "Readmit",
        Body::ReleaseEntries(_) => "ReleaseEntries",
        Body::Stopped => "Stopped",
        Body::Ping(_) => "Ping",
        Body::Pong(..) => "Pong",
    }
}
