//! Wraps a user's state machine and notes what it does.

use std::fmt::Debug;
use std::io::{self, Read};

use bytes::Bytes;
use little_raft::state_machine::{LibraryState, Question, ResponseCodec};
use little_raft::{Entry, Position, StateMachine};
use little_raft_core::Codec;

use super::disk::SimDisk;
use super::ledger::{Applied, Life, SharedLedger};
use super::stored::Stored;

/// Each command begins with a number of its own. The user's state machine does not see it.
const TAG_BYTES: usize = 8;

pub(super) struct Probe<M> {
    machine: M,
    life: Life,
    ledger: SharedLedger,
    /// The index of the last applied entry, and how many of its commands were applied.
    index: u64,
    count: u32,
    is_restored: bool,
    /// How the state is stored, if it is not in memory only.
    kept: Option<Stored>,
}

impl<M: StateMachine> Probe<M> {
    pub(super) fn new(machine: M, life: Life, ledger: SharedLedger) -> Self {
        Self {
            machine,
            life,
            ledger,
            index: 0,
            count: 0,
            is_restored: false,
            kept: None,
        }
    }

    /// Returns the user's state machine.
    pub(super) fn machine(&self) -> &M {
        &self.machine
    }

    /// Stores the state on this disk, once in `every` commits.
    pub(super) fn kept(mut self, disk: SimDisk, every: u64) -> io::Result<Self> {
        let kept = Stored::open(disk, every, &mut self.machine)?;
        self.is_restored = true;
        self.kept = Some(kept);
        Ok(self)
    }
}

/// Returns the command with its number.
pub(super) fn tagged(tag: u64, command: &[u8]) -> Bytes {
    [&tag.to_le_bytes(), command].concat().into()
}

impl<M: StateMachine<Response: Debug>> StateMachine for Probe<M> {
    type Response = M::Response;
    type Snapshot = M::Snapshot;

    fn apply(&mut self, entry: Entry<'_>) -> M::Response {
        let index = entry.position.index;
        self.count = if self.index == index {
            self.count + 1
        } else {
            0
        };
        self.index = index;
        let (place, term) = ((index, self.count), entry.position.term);
        if std::mem::take(&mut self.is_restored) {
            let digest = self.machine.digest();
            self.ledger.open().compare(self.life, place, digest);
        }
        let (tag, command) = entry.command.split_at(TAG_BYTES);
        let tag = u64::from_le_bytes(tag.try_into().expect("split there"));
        let command = entry.command.slice_ref(command);
        let command = Entry::new(entry.position, entry.time, &command);
        let response = self.machine.apply(command);
        let applied = Applied {
            term,
            tag,
            command: entry.command.slice(TAG_BYTES..),
            response: format!("{response:?}"),
            digest: self.machine.digest(),
            by: self.life,
        };
        self.ledger.open().record(place, applied);
        response
    }

    fn snapshot(&self) -> io::Result<M::Snapshot> {
        self.machine.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.is_restored = true;
        self.machine.restore(snapshot)
    }

    fn commit(&mut self, upto: Position, library: &LibraryState) -> io::Result<()> {
        match &mut self.kept {
            Some(kept) => kept.commit(upto, library, &self.machine),
            None => self.machine.commit(upto, library),
        }
    }

    fn durable(&self) -> Option<(Position, LibraryState)> {
        let kept = self.kept.as_ref().map(Stored::durable);
        kept.or_else(|| self.machine.durable())
    }

    fn wake_at(&self) -> Option<u64> {
        self.machine.wake_at()
    }

    fn wake(&mut self, entry: Entry<'_>) {
        self.machine.wake(entry);
    }

    /// Tells how fresh the state must be.
    fn answer(&self, question: &Question) -> Bytes {
        question.index.to_bytes()
    }

    fn response_codec() -> Option<ResponseCodec<M::Response>> {
        M::response_codec()
    }

    fn digest(&self) -> Option<u64> {
        self.machine.digest()
    }
}
