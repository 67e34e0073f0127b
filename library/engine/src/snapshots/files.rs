//! Reads entries for followers that lag, and stores the snapshot that arrives when this replica lags.

use std::io::Write;
use std::sync::Arc;

use little_raft_core::message::{Content, InstallSnapshot, InstallSnapshotReply, SnapshotOutcome};
use little_raft_core::{Base, Fetch, Input, ReplicaId};

use crate::error::StorageError;
use crate::event::Observer;
use crate::inputs::EngineInput;
use crate::raw::RawStateMachine;
use crate::snapshots::pieces::is_whole;
use crate::storage::{Arriving, LogReader, SnapshotFiles};

/// Work on files. No heartbeat may wait for it.
#[derive(Debug)]
pub enum FileWork {
    /// Read entries.
    Fetch(Fetch),
    /// Store a piece of a snapshot from this replica.
    Piece(ReplicaId, Box<InstallSnapshot>),
}

/// A piece of a snapshot that was stored, or could not be.
#[derive(Debug)]
pub struct StoredPiece {
    /// The sender of the piece.
    pub from: ReplicaId,
    /// The base of the snapshot.
    pub base: Base,
    /// The reply. It says that the snapshot is installed once all of it is durable under its name.
    pub reply: InstallSnapshotReply,
}

/// Does the work.
pub struct Files {
    reader: Arc<dyn LogReader>,
    /// Takes the snapshots that arrive.
    pub snapshots: Arc<dyn SnapshotFiles>,
    /// The snapshot that arrives. There is one at a time: another one replaces it.
    receiving: Option<Receiving>,
    /// Hears what fails.
    pub observer: Option<Observer>,
    /// Set when a read of the log meets damage.
    pub has_met_damage: bool,
}

struct Receiving {
    from: ReplicaId,
    base: Base,
    content: Content,
    arriving: Arriving,
}

impl Files {
    /// On these files.
    pub fn new(reader: Arc<dyn LogReader>, snapshots: Arc<dyn SnapshotFiles>) -> Self {
        Self {
            reader,
            snapshots,
            receiving: None,
            observer: None,
            has_met_damage: false,
        }
    }

    /// Does one piece of work. Returns the result for the engine.
    pub fn run<M: RawStateMachine>(&mut self, work: FileWork) -> EngineInput<M> {
        match work {
            FileWork::Fetch(fetch) => EngineInput::Raft(self.fetch(&fetch)),
            FileWork::Piece(from, piece) => EngineInput::PieceStored(self.receive(from, &piece)),
        }
    }

    /// Frees what an unfinished snapshot holds. If it is saved as it arrives, it can still go on later.
    pub fn pause_snapshot(&mut self) {
        self.receiving = None;
    }

    fn fetch(&mut self, fetch: &Fetch) -> Input {
        let read = self
            .reader
            .entries(fetch.first, fetch.last, fetch.bytes_max);
        self.has_met_damage |= matches!(read, Err(StorageError::Damaged(_)));
        let entries = read.unwrap_or_else(|error| {
            let Fetch {
                to, first, last, ..
            } = fetch;
            self.warn(format!(
                "the entries {first} to {last} could not be read for {to}: {error}"
            ));
            Vec::new()
        });
        Input::Fetched(fetch.to, entries)
    }

    fn receive(&mut self, from: ReplicaId, piece: &InstallSnapshot) -> StoredPiece {
        let outcome = self.store(from, piece).unwrap_or_else(|error| {
            self.warn(format!(
                "a snapshot from {from} could not be received: {error}"
            ));
            if let Some(receiving) = self.receiving.take() {
                receiving.arriving.sink.discard();
            }
            SnapshotOutcome::Refused
        });
        StoredPiece {
            from,
            base: piece.base.clone(),
            reply: InstallSnapshotReply {
                number: piece.number,
                outcome,
            },
        }
    }

    fn warn(&self, text: String) {
        if let Some(observer) = &self.observer {
            observer.warn(text);
        }
    }

    fn store(
        &mut self,
        from: ReplicaId,
        piece: &InstallSnapshot,
    ) -> Result<SnapshotOutcome, StorageError> {
        let is_of = |receiving: &Receiving| receiving.is_of(from, piece);
        if !self.receiving.as_ref().is_some_and(is_of) {
            if piece.offset > 0 && self.receiving.is_some() {
                // It may come late. A sender that goes on with its snapshot begins anew.
                return Ok(SnapshotOutcome::Stored(0));
            }
            self.receiving = None;
            self.receiving = Some(Receiving::begin(&*self.snapshots, from, piece)?);
        }
        let receiving = self.receiving.as_mut().expect("begun above");
        if piece.offset == receiving.arriving.length {
            receiving.append(piece)?;
            if piece.done {
                return self.finish();
            }
        }
        Ok(SnapshotOutcome::Stored(receiving.arriving.length))
    }

    fn finish(&mut self) -> Result<SnapshotOutcome, StorageError> {
        // Rule 10: whole, and as the sender wrote it, before anybody can see it.
        let is_whole = |receiving: &mut Receiving| is_whole(receiving.arriving.checksum);
        match self.receiving.take_if(is_whole) {
            Some(receiving) => receiving.arriving.sink.finish()?,
            None => return Err(StorageError::fatal("its checksum differs from its content")),
        }
        Ok(SnapshotOutcome::Received)
    }
}

impl Receiving {
    /// Goes on with what has arrived of the same, whenever that was.
    fn begin(
        files: &dyn SnapshotFiles,
        from: ReplicaId,
        piece: &InstallSnapshot,
    ) -> Result<Self, StorageError> {
        let content = match piece.content {
            Content::Streamed(number) => format!("{:x}-{number:x}", from.0),
            Content::Stored { length, checksum } => format!("{length:x}-{checksum:x}-kept"),
        };
        let mut arriving = files.receive(&piece.base, &content)?;
        if arriving.length > length_max(piece) {
            arriving.sink.discard();
            arriving = files.receive(&piece.base, &content)?;
        }
        Ok(Self {
            from,
            base: piece.base.clone(),
            content: piece.content,
            arriving,
        })
    }

    /// Whether the piece is of the same content: what two replicas made of one state may differ.
    fn is_of(&self, from: ReplicaId, piece: &InstallSnapshot) -> bool {
        let may_come = match self.content {
            Content::Streamed(_) => self.from == from,
            Content::Stored { .. } => true,
        };
        may_come && self.content == piece.content && self.base == piece.base
    }

    fn append(&mut self, piece: &InstallSnapshot) -> Result<(), StorageError> {
        if piece.end() > length_max(piece) {
            return Err(StorageError::fatal("more arrived than was announced"));
        }
        let arriving = &mut self.arriving;
        arriving.sink.write_all(&piece.data).map_err(|error| {
            StorageError::fatal(format!("a piece could not be stored: {error}"))
        })?;
        arriving.checksum = crc32c::crc32c_append(arriving.checksum, &piece.data);
        arriving.length = piece.end();
        Ok(())
    }
}

fn length_max(piece: &InstallSnapshot) -> u64 {
    match piece.content {
        Content::Streamed(_) => u64::MAX,
        Content::Stored { length, .. } => length,
    }
}

#[cfg(test)]
mod tests;
