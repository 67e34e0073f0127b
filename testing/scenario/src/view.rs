//! Describes the current state of the cluster, so that the playground can draw it.

use littleraft_core::{Entry, EntryKind, LogId, Raft, ReplicaId, State};

use crate::host::Host;
use crate::transcript;
use crate::world::World;

/// The state of a replica, including writes that are not durable yet. For a replica that has
/// crashed, it is the state on its disk.
pub struct ReplicaView {
    /// The replica's ID.
    pub id: u64,
    /// The server state, or `None` if the replica is not running.
    pub state: Option<State>,
    /// Whether the replica is a voter according to its own log.
    pub is_voter: bool,
    /// Whether the `hang` command has stalled the disk.
    pub is_disk_hung: bool,
    /// The current term.
    pub term: u64,
    /// The candidate that has received the replica's vote in the current term.
    pub vote: Option<u64>,
    /// The index of the last entry in the snapshot, or zero.
    pub snapshot_index: u64,
    /// The entries after the snapshot.
    pub entries: Vec<EntryView>,
    /// The index of the last durable entry.
    pub durable: u64,
    /// The commit index.
    pub committed: u64,
    /// The index of the last applied entry.
    pub applied: u64,
}

/// A log entry.
pub struct EntryView {
    /// The index and the term.
    pub position: LogId,
    /// The command, or the kind of an entry that has none.
    pub content: String,
}

/// A message that has been sent, but neither delivered nor dropped.
pub struct MessageView {
    /// The sender's ID.
    pub from: u64,
    /// The recipient's ID.
    pub to: u64,
    /// The position in the queue of its link, starting at 1, as in the `deliver` command.
    pub number: usize,
    /// The description, as in the transcript.
    pub text: String,
}

impl World {
    /// Returns the state of each replica, in the order of their IDs.
    pub fn replicas(&self) -> Vec<ReplicaView> {
        self.hosts.iter().map(|(id, host)| replica(*id, host)).collect()
    }

    /// Returns the pending messages, link by link. New rounds of reads get their numbers here.
    pub fn messages(&mut self) -> Vec<MessageView> {
        let mut messages = Vec::new();
        for (&(from, to), queue) in &self.links {
            messages.extend(queue.iter().zip(1..).map(|(message, number)| MessageView {
                from,
                to,
                number,
                text: transcript::message(message, &mut self.rounds),
            }));
        }
        messages
    }

    /// Returns the sender and the recipient of each link that drops all messages.
    pub fn cut_links(&self) -> Vec<(u64, u64)> {
        self.cut.iter().copied().collect()
    }
}

fn replica(id: u64, host: &Host) -> ReplicaView {
    let disk = host.disk_after_writes();
    let raft = host.raft.as_ref();
    let last = disk.last().index;
    ReplicaView {
        id,
        state: raft.map(Raft::state),
        is_voter: disk.membership().is_voter(ReplicaId(id)),
        is_disk_hung: host.is_disk_hung,
        term: raft.map_or(disk.hard_state.current_term, Raft::term),
        vote: disk.hard_state.voted_for.map(|vote| vote.replica.0),
        snapshot_index: disk.base.position.index,
        entries: disk.entries.iter().map(entry).collect(),
        durable: raft.map_or(last, Raft::durable_index),
        committed: raft.map_or(disk.hard_state.commit_index.min(last), Raft::commit_index),
        applied: raft.map_or(0, Raft::last_applied),
    }
}

fn entry(entry: &Entry) -> EntryView {
    let content = match entry.kind {
        EntryKind::Command => String::from_utf8_lossy(&entry.payload).into(),
        EntryKind::Membership => match entry.membership() {
            Some(membership) if membership.is_joint() => "joint".into(),
            _ => "config".into(),
        },
        EntryKind::Noop => "no-op".into(),
        EntryKind::Session => "session".into(),
        EntryKind::Digest => "digest".into(),
        EntryKind::Wake => "timer".into(),
    };
    let position = entry.position;
    EntryView { position, content }
}
