//! A wrapper that records the behavior of the user's state machine.

use std::fmt::Debug;
use std::io::{self, Read};
use std::time::SystemTime;

use bytes::Bytes;
use little_raft::Context;
use little_raft::raw::{Encoding, LeaderQuery, LibraryState, Position, RawStateMachine};
use little_raft_core::Codec;
use little_raft_engine::raw::Kind;

use super::disk::SimDisk;
use super::ledger::{Applied, Incarnation, SharedLedger};
use super::stored::Stored;

/// The length of the unique tag that prefixes each command. The tag is removed before the command
/// reaches the user's state machine.
const TAG_BYTES: usize = 8;

/// The tag of a command that is sent to another cluster. The ledger does not record it.
pub(super) const FOREIGN_TAG: u64 = u64::MAX;

pub(super) struct Probe<M> {
    machine: M,
    /// The highest version that the simulated binary supports.
    version: u32,
    incarnation: Incarnation,
    ledger: SharedLedger,
    is_restored: bool,
    /// The on-disk state, if the state is persisted.
    kept: Option<Stored>,
}

impl<M: RawStateMachine> Probe<M> {
    pub(super) fn new(
        machine: M,
        version: u32,
        incarnation: Incarnation,
        ledger: SharedLedger,
    ) -> Self {
        Self {
            machine,
            version,
            incarnation,
            ledger,
            is_restored: false,
            kept: None,
        }
    }

    /// Returns the user's state machine.
    pub(super) fn machine(&self) -> &M {
        &self.machine
    }

    /// Persists the state on `disk`, once per `every` commits.
    pub(super) fn kept(mut self, disk: SimDisk, every: u64) -> io::Result<Self> {
        let kept = Stored::open(disk, every, &mut self.machine)?;
        self.is_restored = true;
        self.kept = Some(kept);
        Ok(self)
    }
}

/// Prefixes a command with its tag.
pub(super) fn tagged(tag: u64, command: &[u8]) -> Bytes {
    [&tag.to_le_bytes(), command].concat().into()
}

impl<M: RawStateMachine<Response: Debug>> RawStateMachine for Probe<M> {
    type Kind = Self;
    type Command = Bytes;
    type Response = M::Response;
    type Snapshot = M::Snapshot;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;
    const RESPONSE_ENCODING: Option<Encoding<M::Response>> = M::RESPONSE_ENCODING;

    fn apply(&mut self, tagged: Bytes, context: &Context) -> io::Result<M::Response> {
        let (place, term) = (context.index, context.term);
        let tag = u64::from_le_bytes(
            *tagged
                .first_chunk()
                .expect("command should start with a tag"),
        );
        let command = tagged.slice(TAG_BYTES..);
        if tag == FOREIGN_TAG {
            let command = (M::COMMAND_ENCODING.decode)(&command)?;
            return self.machine.apply(command, context);
        }
        if std::mem::take(&mut self.is_restored) {
            let digest = self.machine.digest();
            self.ledger.open().compare(self.incarnation, place, digest);
        }
        self.ledger
            .open()
            .check_version(self.incarnation, self.version, tag, context);
        let response = self
            .machine
            .apply((M::COMMAND_ENCODING.decode)(&command)?, context)?;
        let applied = Applied {
            term,
            version: context.version,
            tag,
            command,
            response: format!("{response:?}"),
            digest: self.machine.digest(),
            by: self.incarnation,
        };
        self.ledger.open().record(place, applied);
        Ok(response)
    }

    fn snapshot(&self) -> io::Result<M::Snapshot> {
        self.machine.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.is_restored = true;
        self.machine.restore(snapshot)
    }

    fn wake_at(&self) -> Option<SystemTime> {
        self.machine.wake_at()
    }

    fn wake(&mut self, context: &Context) {
        self.machine.wake(context);
    }

    /// Returns the query's read index, so that the client can check it.
    fn answer(&self, query: &LeaderQuery) -> Bytes {
        query.index.to_bytes()
    }

    fn digest(&self) -> Option<u64> {
        self.machine.digest()
    }
}

impl<M: RawStateMachine<Response: Debug>> Kind<Self> for Probe<M> {
    fn version(probe: &Self) -> u32 {
        probe.version
    }

    fn commit(probe: &mut Self, upto: Position, library: &LibraryState) -> io::Result<()> {
        match &mut probe.kept {
            Some(kept) => kept.commit(upto, library, &probe.machine),
            None => M::Kind::commit(&mut probe.machine, upto, library),
        }
    }

    fn durable(probe: &Self) -> Option<(Position, LibraryState)> {
        let kept = probe.kept.as_ref().map(Stored::durable);
        kept.or_else(|| M::Kind::durable(&probe.machine))
    }
}
