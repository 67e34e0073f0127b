//! Sends snapshots to followers whose next entries have been compacted (Raft, figure 13).
//!
//! ```text
//!  1 -> 2   snapshot of 9@2, without data       probe: asks for the offset to resume from
//!  2 -> 1   stored up to 4096
//!  1 -> 2   snapshot of 9@2, chunk at 4096      each chunk is sent once the previous one is stored
//!  2 -> 1   stored up to 8192, ..., installed
//! ```
//!
//! Each reply carries the offset of the next chunk, regardless of what was sent before, so a
//! follower can resume a transfer even after a restart. Each chunk has a new message number, and
//! only the first reply to the latest number counts, so late and duplicate replies are ignored.
//!
//! If no reply arrives within an election timeout, the sender sends a probe instead of repeating
//! the chunk, because a duplicate would delay the next chunk on a slow link.

use std::collections::BTreeMap;

use bytes::Bytes;
use little_raft_core::message::{InstallSnapshot, InstallSnapshotReply, SnapshotOutcome};
use little_raft_core::{Follower, Position, ReplicaId};

use crate::machine::applier::SourceRequest;
use crate::snapshots::source::ChunkReader;

/// How long a snapshot is kept for a follower that has become unreachable or has left the cluster,
/// in nanoseconds. The transfer can resume if the follower reconnects within this time.
const KEPT: u64 = 60_000_000_000;

/// The state of all outgoing snapshot transfers. The caller supplies the time and performs the
/// reads.
pub(crate) struct SnapshotSender {
    recipients: BTreeMap<ReplicaId, Recipient>,
    last_number: u64,
    bytes_per_second: Option<u64>,
    /// The earliest time at which the rate limit allows the next chunk.
    free_at: u64,
}

/// A follower that needs a snapshot, or recently needed one.
#[derive(Default)]
struct Recipient {
    /// The minimum snapshot index that the follower needs, or `None` if it needs no snapshot.
    needs: Option<u64>,
    /// The last time at which the follower needed a snapshot.
    needed_at: u64,
    snapshot: Option<Snapshot>,
    /// The position of the previous snapshot, if that snapshot was unreadable or the follower
    /// rejected it.
    except: Option<Position>,
    /// The time of the next step, or `None` while a read is in progress.
    due: Option<u64>,
    /// The message number of the latest chunk.
    number: u64,
    stored: StoredBytes,
}

/// How much of the latest snapshot a follower has stored.
#[derive(Clone, Copy, Default)]
pub(crate) struct StoredBytes {
    pub bytes: u64,
    /// When `bytes` last changed.
    pub since: u64,
}

/// The snapshot that is being sent.
struct Snapshot {
    reader: ChunkReader,
    /// The last chunk that was read, kept for retransmission.
    chunk: Option<Box<InstallSnapshot>>,
    /// The offset of the next chunk, or `None` if the follower must be probed for it.
    next: Option<u64>,
}

/// An action that the sender requests.
#[derive(Debug)]
pub(crate) enum SenderAction {
    /// Find a snapshot, and respond with [`SnapshotRead::Found`].
    Find(SourceRequest),
    /// Send a chunk to the follower.
    Send(ReplicaId, Box<InstallSnapshot>),
}

/// The result of finding or reading a snapshot for the sender.
pub enum SnapshotRead {
    /// A snapshot was found, and its chunks can be read.
    Found(ChunkReader),
    /// The chunk that was requested from a [`ChunkReader`].
    Chunk(Box<InstallSnapshot>),
    /// The snapshot is missing or unreadable.
    Failed,
}

impl SnapshotSender {
    /// Creates a sender whose message numbers start after `start`, with an optional rate limit.
    pub fn new(start: u64, bytes_per_second: Option<u64>) -> Self {
        Self {
            recipients: BTreeMap::new(),
            last_number: start,
            bytes_per_second,
            free_at: 0,
        }
    }

    /// Returns the actions that are due at `now`. `followers` is empty unless this replica is the
    /// leader.
    pub fn run(
        &mut self,
        now: u64,
        election: u64,
        followers: impl Iterator<Item = Follower>,
    ) -> Vec<SenderAction> {
        self.recipients
            .values_mut()
            .for_each(|recipient| recipient.needs = None);
        for follower in followers.filter(|follower| follower.needs_snapshot.is_some()) {
            let recipient = self
                .recipients
                .entry(follower.id)
                .or_insert_with(|| Recipient {
                    due: Some(now),
                    ..Recipient::default()
                });
            (recipient.needs, recipient.needed_at) = (follower.needs_snapshot, now);
        }
        let mut all = Vec::new();
        for (&to, recipient) in &mut self.recipients {
            match recipient.needs {
                None if now >= recipient.needed_at + KEPT => recipient.end(false, 0),
                Some(index) if recipient.due.is_some_and(|due| due <= now) => {
                    let step = recipient.step(to, index, now + election, &mut self.last_number);
                    all.extend(step);
                }
                _ => {}
            }
        }
        let sent = all.iter().map(SenderAction::bytes).sum();
        self.free_at = self.free_at.max(now) + self.time_for(sent);
        all
    }

    /// Returns when [`run`](Self::run) should next be called, if at all.
    pub fn deadline(&self) -> Option<u64> {
        let deadlines = self.recipients.values().filter_map(|recipient| {
            match (recipient.needs, &recipient.snapshot) {
                (Some(_), _) => recipient.due,
                (None, Some(_)) => Some(recipient.needed_at + KEPT),
                (None, None) => None,
            }
        });
        deadlines.min()
    }

    /// Handles the result of a read for this follower.
    pub fn handle_snapshot_read(
        &mut self,
        now: u64,
        election: u64,
        to: ReplicaId,
        reading: SnapshotRead,
    ) {
        let Some(recipient) = self.recipients.get_mut(&to) else {
            return;
        };
        match reading {
            SnapshotRead::Found(reader) => {
                recipient.snapshot = Some(Snapshot {
                    reader,
                    chunk: None,
                    next: None,
                });
                recipient.due = Some(now);
            }
            SnapshotRead::Chunk(chunk) => {
                let snapshot = recipient.snapshot.as_mut();
                if let Some(snapshot) =
                    snapshot.filter(|snapshot| snapshot.reader.label.is_of(&chunk))
                {
                    snapshot.chunk = Some(chunk);
                    recipient.due = Some(now);
                }
            }
            // Back off, because an immediate retry would probably fail too.
            SnapshotRead::Failed => recipient.end(true, now + election),
        }
    }

    /// Handles a follower's reply. Returns whether the follower has installed the snapshot.
    pub fn handle_reply(
        &mut self,
        now: u64,
        election: u64,
        from: ReplicaId,
        reply: InstallSnapshotReply,
    ) -> bool {
        let recipient = self.recipients.get_mut(&from);
        let Some(recipient) = recipient.filter(|recipient| recipient.number == reply.number) else {
            return false;
        };
        let Some(snapshot) = &mut recipient.snapshot else {
            return false;
        };
        self.last_number += 1;
        recipient.number = self.last_number;
        match reply.outcome {
            SnapshotOutcome::Stored(offset) => {
                snapshot.next = Some(offset);
                recipient.due = Some(now.max(self.free_at));
                if recipient.stored.bytes != offset {
                    recipient.stored = StoredBytes {
                        bytes: offset,
                        since: now,
                    };
                }
            }
            // Give the follower time to report its new log position before starting another
            // snapshot.
            SnapshotOutcome::Received => recipient.end(false, now + election),
            SnapshotOutcome::Rejected => recipient.end(true, now + 10 * election),
        }
        reply.outcome == SnapshotOutcome::Received
    }

    /// Returns how many bytes of the latest snapshot this follower has stored, and when that number
    /// last changed.
    pub fn stored(&self, by: ReplicaId) -> StoredBytes {
        let recipient = self.recipients.get(&by);
        recipient
            .map(|recipient| recipient.stored)
            .unwrap_or_default()
    }

    /// Abandons all transfers, which stops their readers.
    pub fn stop(&mut self) {
        self.recipients.clear();
    }

    fn time_for(&self, bytes: usize) -> u64 {
        let rate = self.bytes_per_second.unwrap_or(u64::MAX).max(1);
        (bytes as u64).saturating_mul(1_000_000_000) / rate
    }
}

impl SenderAction {
    fn bytes(&self) -> usize {
        match self {
            Self::Find(_) => 0,
            Self::Send(_, chunk) => chunk.data.len(),
        }
    }
}

impl Recipient {
    /// Advances the transfer of a snapshot at `index_min` or later. `timeout` is the deadline for
    /// the reply.
    fn step(
        &mut self,
        to: ReplicaId,
        index_min: u64,
        timeout: u64,
        last_number: &mut u64,
    ) -> Option<SenderAction> {
        // A snapshot that ends before `index_min` is unusable, because the entries that follow the
        // snapshot have been compacted.
        let is_old = |snapshot: &mut Snapshot| snapshot.position().index < index_min;
        self.snapshot.take_if(is_old);
        self.due = None;
        let Some(snapshot) = &mut self.snapshot else {
            *last_number += 1;
            self.number = *last_number;
            return Some(SenderAction::Find(SourceRequest {
                to,
                number: self.number,
                index_min,
                except: self.except,
            }));
        };
        let mut chunk = match (snapshot.next, &snapshot.chunk) {
            (None, _) => snapshot.reader.label.chunk(0, Bytes::new(), false).into(),
            (Some(next), Some(chunk)) if chunk.offset == next => chunk.clone(),
            (Some(next), _) => {
                snapshot.reader.read(next);
                return None;
            }
        };
        snapshot.next = None;
        self.due = Some(timeout);
        chunk.number = self.number;
        Some(SenderAction::Send(to, chunk))
    }

    /// Abandons the snapshot, and schedules the next attempt for `due`.
    fn end(&mut self, is_useless: bool, due: u64) {
        let position = self.snapshot.take().map(|snapshot| snapshot.position());
        self.except = position.filter(|_| is_useless);
        self.due = Some(due);
    }
}

impl Snapshot {
    fn position(&self) -> Position {
        self.reader.label.base().position
    }
}

#[cfg(test)]
mod tests;
