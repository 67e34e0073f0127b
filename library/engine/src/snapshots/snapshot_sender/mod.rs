//! Sends snapshots to followers whose next entries have been compacted (Raft, figure 13).
//!
//! ```text
//!  1 -> 2   snapshot of 9@2, without data       probe: asks for the offset to resume from
//!  2 -> 1   stored up to 4096
//!  1 -> 2   snapshot of 9@2, chunk at 4096      several chunks may be in flight (`window.rs`)
//!  2 -> 1   stored up to 8192, ..., installed
//! ```
//!
//! Each reply carries the offset of the next chunk, regardless of what was sent before, so a
//! follower can resume a transfer even after a restart. Each chunk has a new message number, and
//! only the first reply to each number counts, so late and duplicate replies are ignored.
//!
//! If no reply arrives within an election timeout, the sender sends a probe instead of repeating
//! the chunk, because a duplicate would delay the next chunk on a slow link.

mod window;

use std::collections::BTreeMap;

use littleraft_core::message::{InstallSnapshot, InstallSnapshotReply, SnapshotOutcome};
use littleraft_core::{Follower, LogId, MemberId};

use self::window::Window;
use crate::snapshots::source::{ChunkReader, SourceRequest};

/// How long a snapshot is kept for a follower that has become unreachable or has left the cluster,
/// in nanoseconds. The transfer can resume if the follower reconnects within this time.
const KEPT: u64 = 60_000_000_000;
/// The number of unreadable snapshots after which another replica takes over.
const READ_ATTEMPTS: u32 = 3;
/// How often the backoff after an unreadable snapshot doubles, from one election timeout.
const BACKOFF_DOUBLINGS: u32 = 4;

/// The state of all outgoing snapshot transfers. The caller supplies the time and performs the
/// reads.
pub(crate) struct SnapshotSender {
    recipients: BTreeMap<MemberId, Recipient>,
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
    window: Option<Window>,
    /// The position of the previous snapshot, if that snapshot was unreadable or the follower
    /// rejected it.
    except: Option<LogId>,
    /// When a probe or the search for a snapshot is due, if at all.
    due: Option<u64>,
    stored: StoredBytes,
    /// The number of unreadable snapshots since the follower last received one.
    failed_reads: u32,
}

/// How much of the latest snapshot a follower has stored.
#[derive(Clone, Copy, Default)]
pub(crate) struct StoredBytes {
    pub bytes: u64,
    /// When `bytes` last changed.
    pub since: u64,
}

/// An action that the sender requests.
#[derive(Debug)]
pub(crate) enum SenderAction {
    /// Find a snapshot, and respond with [`SnapshotRead::Found`].
    Find(SourceRequest),
    /// Send a chunk to the follower.
    Send(MemberId, Box<InstallSnapshot>),
}

/// The result of finding or reading a snapshot for the sender.
#[derive(Debug)]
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
        let mut actions = Vec::new();
        for (&to, recipient) in &mut self.recipients {
            let Some(index) = recipient.needs else {
                if now >= recipient.needed_at + KEPT {
                    recipient.end(false, 0);
                }
                continue;
            };
            self.last_number += 1;
            actions.extend(recipient.find_or_probe(now, election, to, index, self.last_number));
        }
        self.send_chunks(now, election, &mut actions);
        actions
    }

    /// Sends the chunks that the windows and the rate limit allow. The follower that has waited
    /// longest goes first.
    fn send_chunks(&mut self, now: u64, election: u64, actions: &mut Vec<SenderAction>) {
        let rate = self.bytes_per_second.unwrap_or(u64::MAX).max(1);
        let mut active = Vec::from_iter(
            self.recipients
                .iter_mut()
                .filter(|(_, it)| it.needs.is_some()),
        );
        active.sort_by_key(|(_, recipient)| recipient.due);
        for (&to, recipient) in active {
            let Some(window) = &mut recipient.window else {
                continue;
            };
            window.read();
            while window.can_send() && now >= self.free_at {
                self.last_number += 1;
                let chunk = window.send(now, self.last_number);
                self.free_at = now + chunk.data.len() as u64 * 1_000_000_000 / rate;
                recipient.due = Some(now + election);
                actions.push(SenderAction::Send(to, chunk.into()));
            }
        }
    }

    /// Returns when [`run`](Self::run) should next be called, if at all.
    pub fn deadline(&self) -> Option<u64> {
        let deadlines = self.recipients.values().filter_map(|recipient| {
            match (recipient.needs, &recipient.window) {
                (Some(_), Some(window)) if window.can_send() => Some(self.free_at),
                (Some(_), _) => recipient.due,
                (None, Some(_)) => Some(recipient.needed_at + KEPT),
                (None, None) => None,
            }
        });
        deadlines.min()
    }

    /// Handles the result of a read for this follower. Returns `true` if reads keep failing, so that
    /// the follower needs another source.
    pub fn handle_snapshot_read(
        &mut self,
        now: u64,
        election: u64,
        to: MemberId,
        reading: SnapshotRead,
    ) -> bool {
        let Some(recipient) = self.recipients.get_mut(&to) else {
            return false;
        };
        match reading {
            SnapshotRead::Found(reader) => {
                recipient.window = Some(Window::new(reader));
                recipient.due = Some(now);
            }
            SnapshotRead::Chunk(chunk) => {
                if let Some(window) = &mut recipient.window {
                    window.add(*chunk);
                }
            }
            // Back off, because an immediate retry would probably fail too.
            SnapshotRead::Failed => {
                recipient.end(
                    true,
                    now + (election << recipient.failed_reads.min(BACKOFF_DOUBLINGS)),
                );
                recipient.failed_reads = recipient.failed_reads.saturating_add(1);
                return recipient.failed_reads % READ_ATTEMPTS == 0;
            }
        }
        false
    }

    /// Handles a follower's reply. Returns whether the follower has installed the snapshot.
    pub fn handle_reply(
        &mut self,
        now: u64,
        election: u64,
        from: MemberId,
        reply: InstallSnapshotReply,
    ) -> bool {
        let Some(recipient) = self.recipients.get_mut(&from) else {
            return false;
        };
        let Some(window) = recipient
            .window
            .as_mut()
            .filter(|it| it.awaits(reply.number))
        else {
            return false;
        };
        match reply.outcome {
            SnapshotOutcome::Stored(offset) => {
                window.stored(now, reply.number, offset);
                if recipient.stored.bytes != offset {
                    recipient.stored = StoredBytes {
                        bytes: offset,
                        since: now,
                    };
                }
            }
            // Give the follower time to report its new log position before starting another
            // snapshot.
            SnapshotOutcome::Received => {
                recipient.failed_reads = 0;
                recipient.end(false, now + election);
            }
            SnapshotOutcome::Rejected => recipient.end(true, now + 10 * election),
        }
        reply.outcome == SnapshotOutcome::Received
    }

    /// Returns how many bytes of the latest snapshot this follower has stored, and when that number
    /// last changed.
    pub fn stored(&self, by: MemberId) -> StoredBytes {
        let recipient = self.recipients.get(&by);
        recipient
            .map(|recipient| recipient.stored)
            .unwrap_or_default()
    }

    /// Abandons all transfers, which stops their readers.
    pub fn stop(&mut self) {
        self.recipients.clear();
    }
}

impl Recipient {
    /// Requests a snapshot at `index_min` or later, or probes the follower, if either is due.
    /// `number` is an unused message number.
    fn find_or_probe(
        &mut self,
        now: u64,
        election: u64,
        to: MemberId,
        index_min: u64,
        number: u64,
    ) -> Option<SenderAction> {
        // A snapshot that ends before `index_min` is unusable, because the entries that follow the
        // snapshot have been compacted.
        if self.position().is_some_and(|at| at.index < index_min) {
            self.end(false, now);
        }
        self.due.take_if(|due| *due <= now)?;
        let Some(window) = &mut self.window else {
            return Some(SenderAction::Find(SourceRequest {
                to,
                number,
                index_min,
                except: self.except,
            }));
        };
        let probe = window.probe(now, number)?;
        self.due = Some(now + election);
        Some(SenderAction::Send(to, probe.into()))
    }

    /// Abandons the snapshot, and schedules the next attempt for `due`.
    fn end(&mut self, is_useless: bool, due: u64) {
        self.except = self.position().filter(|_| is_useless);
        (self.window, self.due) = (None, Some(due));
    }

    fn position(&self) -> Option<LogId> {
        Some(self.window.as_ref()?.reader.label.base().position)
    }
}

#[cfg(test)]
mod tests;
