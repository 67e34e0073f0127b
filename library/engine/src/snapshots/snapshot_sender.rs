//! Sends snapshots to followers that need one in place of entries (Raft, figure 13).
//!
//! ```text
//!  1 -> 2   snapshot of 9@2, without data       how much of it does 2 already have?
//!  2 -> 1   stored up to 4096
//!  1 -> 2   snapshot of 9@2, piece at 4096      each piece leaves when the one before it is stored
//!  2 -> 1   stored up to 8192, ..., installed
//! ```
//!
//! A reply says where the next piece begins, whatever was sent before. So a follower goes on with what it has, also after a
//! restart. Each piece has a new number, and only the first reply with the newest number counts. So late and repeated replies
//! change nothing.
//!
//! If no reply comes for an election timeout, the sender repeats the question, and not the piece: on a slow link a copy would
//! delay the next piece.

use std::collections::BTreeMap;

use bytes::Bytes;
use little_raft_core::message::{InstallSnapshot, InstallSnapshotReply, SnapshotOutcome};
use little_raft_core::{Follower, Position, ReplicaId};

use crate::machine::applier::SourceWanted;
use crate::snapshots::source::PieceReader;

/// For how long a snapshot is kept for a follower that is gone, or has another leader, in nanoseconds. It may come back.
const KEPT: u64 = 60_000_000_000;

/// All snapshots that a leader sends. It is told the time, and what others have read for it.
pub(crate) struct SnapshotSender {
    recipients: BTreeMap<ReplicaId, Recipient>,
    last_number: u64,
    bytes_per_second: Option<u64>,
    /// When the next piece may leave, at this rate.
    free_at: u64,
}

/// A follower that needs a snapshot, or has needed one.
#[derive(Default)]
struct Recipient {
    /// The least index of a snapshot that serves it. `None` if it needs none now.
    needs: Option<u64>,
    /// When it last needed one.
    needed_at: u64,
    snapshot: Option<Snapshot>,
    /// The position of the snapshot before, if that could not be read or used.
    except: Option<Position>,
    /// When the next step is due. `u64::MAX` while something is read for it.
    due: u64,
    /// The number of the newest piece.
    number: u64,
    /// How much of the newest snapshot it has stored, and since when.
    stored: (u64, u64),
}

/// The snapshot that is sent.
struct Snapshot {
    reader: PieceReader,
    /// The piece that was read last. It may have to be sent again.
    piece: Option<Box<InstallSnapshot>>,
    /// The offset of the piece to send next. `None` if only the follower knows.
    next: Option<u64>,
}

/// Something that the sender wants to be done.
#[derive(Debug)]
pub(crate) enum Sending {
    /// Find a snapshot. Answer with [`Reading::Found`].
    Find(SourceWanted),
    /// Send this to the follower.
    Send(ReplicaId, Box<InstallSnapshot>),
}

/// The result of finding or reading a snapshot for the sender.
pub enum Reading {
    /// A snapshot whose pieces can be read.
    Found(PieceReader),
    /// The piece that a [`PieceReader`] was asked for.
    Piece(Box<InstallSnapshot>),
    /// There is no snapshot, or it can't be read.
    Failed,
}

impl SnapshotSender {
    /// A sender whose numbers begin after `start`. It sends no faster than so many bytes a second.
    pub fn new(start: u64, bytes_per_second: Option<u64>) -> Self {
        Self {
            recipients: BTreeMap::new(),
            last_number: start,
            bytes_per_second,
            free_at: 0,
        }
    }

    /// Does what is due at `now` for the followers of this replica. There are none if it doesn't lead.
    pub fn run(
        &mut self,
        now: u64,
        election: u64,
        followers: impl Iterator<Item = Follower>,
    ) -> Vec<Sending> {
        self.recipients
            .values_mut()
            .for_each(|recipient| recipient.needs = None);
        for follower in followers.filter(|follower| follower.needs_snapshot.is_some()) {
            let recipient = self.recipients.entry(follower.id).or_default();
            (recipient.needs, recipient.needed_at) = (follower.needs_snapshot, now);
        }
        let mut all = Vec::new();
        for (&to, recipient) in &mut self.recipients {
            match recipient.needs {
                None if now >= recipient.needed_at + KEPT => recipient.end(false, 0),
                Some(index) if now >= recipient.due => {
                    let step = recipient.step(to, index, now + election, &mut self.last_number);
                    all.extend(step);
                }
                _ => {}
            }
        }
        let sent = all.iter().map(Sending::bytes).sum();
        self.free_at = self.free_at.max(now) + self.time_for(sent);
        all
    }

    /// Returns when [`run`](Self::run) is due; `u64::MAX` for never.
    pub fn deadline(&self) -> u64 {
        let deadlines = self.recipients.values().map(|recipient| {
            match (recipient.needs, &recipient.snapshot) {
                (Some(_), _) => recipient.due,
                (None, Some(_)) => recipient.needed_at + KEPT,
                (None, None) => u64::MAX,
            }
        });
        deadlines.min().unwrap_or(u64::MAX)
    }

    /// Takes in what was read for this follower.
    pub fn handle_reading(&mut self, now: u64, election: u64, to: ReplicaId, reading: Reading) {
        let Some(recipient) = self.recipients.get_mut(&to) else {
            return;
        };
        match reading {
            Reading::Found(reader) => {
                recipient.snapshot = Some(Snapshot {
                    reader,
                    piece: None,
                    next: None,
                });
                recipient.due = now;
            }
            Reading::Piece(piece) => {
                let snapshot = recipient.snapshot.as_mut();
                if let Some(snapshot) = snapshot.filter(|snapshot| snapshot.reader.label.is_of(&piece)) {
                    snapshot.piece = Some(piece);
                    recipient.due = now;
                }
            }
            // The next attempt would most likely fail, too.
            Reading::Failed => recipient.end(true, now + election),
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
                recipient.due = now.max(self.free_at);
                if recipient.stored.0 != offset {
                    recipient.stored = (offset, now);
                }
            }
            // Its log continues after the snapshot, as it soon says. If it needs another one, that begins then.
            SnapshotOutcome::Received => recipient.end(false, now + election),
            SnapshotOutcome::Refused => recipient.end(true, now + 10 * election),
        }
        reply.outcome == SnapshotOutcome::Received
    }

    /// Returns how many bytes of its newest snapshot this follower has stored, and since when.
    pub fn stored(&self, by: ReplicaId) -> (u64, u64) {
        let recipient = self.recipients.get(&by);
        recipient.map(|recipient| recipient.stored).unwrap_or_default()
    }

    /// Gives up all snapshots, and so ends their readers.
    pub fn stop(&mut self) {
        self.recipients.clear();
    }

    fn time_for(&self, bytes: usize) -> u64 {
        let rate = self.bytes_per_second.unwrap_or(u64::MAX).max(1);
        (bytes as u64).saturating_mul(1_000_000_000) / rate
    }
}

impl Sending {
    fn bytes(&self) -> usize {
        match self {
            Self::Find(_) => 0,
            Self::Send(_, piece) => piece.data.len(),
        }
    }
}

impl Recipient {
    /// Takes the next step towards a snapshot of this index or a later one. A reply is expected until `timeout`.
    fn step(
        &mut self,
        to: ReplicaId,
        index_min: u64,
        timeout: u64,
        last_number: &mut u64,
    ) -> Option<Sending> {
        // The log no longer continues an older snapshot.
        let is_old = |snapshot: &mut Snapshot| snapshot.position().index < index_min;
        self.snapshot.take_if(is_old);
        self.due = u64::MAX;
        let Some(snapshot) = &mut self.snapshot else {
            *last_number += 1;
            self.number = *last_number;
            return Some(Sending::Find(SourceWanted {
                to,
                number: self.number,
                index_min,
                except: self.except,
            }));
        };
        let mut piece = match (snapshot.next, &snapshot.piece) {
            (None, _) => snapshot.reader.label.piece(0, Bytes::new(), false).into(),
            (Some(next), Some(piece)) if piece.offset == next => piece.clone(),
            (Some(next), _) => {
                snapshot.reader.read(next);
                return None;
            }
        };
        snapshot.next = None;
        self.due = timeout;
        piece.number = self.number;
        Some(Sending::Send(to, piece))
    }

    /// Gives up the snapshot. The next one is looked for at `due`.
    fn end(&mut self, is_useless: bool, due: u64) {
        let position = self.snapshot.take().map(|snapshot| snapshot.position());
        self.except = position.filter(|_| is_useless);
        self.due = due;
    }
}

impl Snapshot {
    fn position(&self) -> Position {
        self.reader.label.base().position
    }
}

#[cfg(test)]
mod tests;
