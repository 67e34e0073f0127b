//! Reads entries for lagging followers, and stores incoming snapshots when this replica is lagging.

use std::io::Write;
use std::sync::Arc;

use littleraft_core::message::{Content, InstallSnapshot, InstallSnapshotReply, SnapshotOutcome};
use littleraft_core::{Fetch, Input, MemberId, SnapshotMeta};

use crate::corruption::Corruption;
use crate::error::StorageError;
use crate::event::Observer;
use crate::inputs::{EngineInput, StoredChunk};
use crate::raw::RawStateMachine;
use crate::snapshots::stream::is_intact;
use crate::storage::{LogReader, PartialSnapshot, SnapshotFiles};

/// File I/O that must run off the Raft thread, so that it does not delay heartbeats.
#[derive(Debug)]
pub enum FileWork {
    /// Read entries.
    Fetch(Fetch),
    /// Store a snapshot chunk from the given replica.
    Chunk(MemberId, Box<InstallSnapshot>),
    /// Release the resources of an unfinished snapshot. If its chunks were saved to disk, the
    /// transfer can still resume.
    PauseSnapshot,
}

/// Executes [`FileWork`].
pub struct FileWorker {
    reader: Arc<dyn LogReader>,
    /// The store for incoming snapshots.
    pub snapshots: Arc<dyn SnapshotFiles>,
    /// The incoming snapshot. It is replaced when the transfer of another snapshot starts.
    receiving: Option<Receiving>,
    /// Receives warnings about non-fatal failures.
    pub observer: Option<Observer>,
}

littleraft_core::impl_debug!(FileWorker);

struct Receiving {
    from: MemberId,
    base: SnapshotMeta,
    content: Content,
    arriving: PartialSnapshot,
}

impl FileWorker {
    /// Creates a worker for this log and snapshot store.
    pub fn new(reader: Arc<dyn LogReader>, snapshots: Arc<dyn SnapshotFiles>) -> Self {
        Self {
            reader,
            snapshots,
            receiving: None,
            observer: None,
        }
    }

    /// Runs one task, and returns the results as inputs for the engine.
    pub fn run<M: RawStateMachine>(&mut self, work: FileWork) -> Vec<EngineInput<M>> {
        match work {
            FileWork::Fetch(fetch) => self.fetch(&fetch),
            FileWork::Chunk(from, chunk) => {
                vec![EngineInput::ChunkStored(self.receive(from, &chunk))]
            }
            FileWork::PauseSnapshot => {
                self.receiving = None;
                Vec::new()
            }
        }
    }

    fn fetch<M: RawStateMachine>(&self, fetch: &Fetch) -> Vec<EngineInput<M>> {
        let read = self
            .reader
            .entries(fetch.first, fetch.last, fetch.max_bytes);
        let corruption = read.as_ref().err().and_then(Corruption::of_log);
        let entries = read.unwrap_or_else(|error| {
            let Fetch {
                to, first, last, ..
            } = fetch;
            self.warn(format!(
                "cannot read entries {first} to {last} for {}: {error}",
                to.replica
            ));
            Vec::new()
        });
        let mut inputs = vec![EngineInput::Raft(Input::Fetched(fetch.to, entries))];
        inputs.extend(corruption.map(EngineInput::Unreadable));
        inputs
    }

    fn receive(&mut self, from: MemberId, chunk: &InstallSnapshot) -> StoredChunk {
        let outcome = self.store(from, chunk).unwrap_or_else(|error| {
            self.warn(format!(
                "cannot receive a snapshot from {}: {error}",
                from.replica
            ));
            if let Some(receiving) = self.receiving.take() {
                receiving.arriving.sink.discard();
            }
            SnapshotOutcome::Rejected
        });
        StoredChunk {
            from,
            base: chunk.base.clone(),
            reply: InstallSnapshotReply {
                number: chunk.number,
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
        from: MemberId,
        chunk: &InstallSnapshot,
    ) -> Result<SnapshotOutcome, StorageError> {
        let is_of = |receiving: &Receiving| receiving.is_of(from, chunk);
        if !self.receiving.as_ref().is_some_and(is_of) {
            if chunk.offset > 0 && self.receiving.is_some() {
                // This chunk may be a delayed message from an earlier transfer. If its sender is
                // still sending that snapshot, this reply makes the sender restart from offset 0.
                return Ok(SnapshotOutcome::Stored(0));
            }
            self.receiving = None;
            self.receiving = Some(Receiving::begin(&*self.snapshots, from, chunk)?);
        }
        let receiving = self
            .receiving
            .as_mut()
            .expect("transfer should have been started above");
        if chunk.offset == receiving.arriving.length {
            receiving.append(chunk)?;
            if chunk.done {
                return self.finish();
            }
        }
        Ok(SnapshotOutcome::Stored(receiving.arriving.length))
    }

    fn finish(&mut self) -> Result<SnapshotOutcome, StorageError> {
        // Verify the checksum before the snapshot becomes visible.
        let is_intact = |receiving: &mut Receiving| is_intact(receiving.arriving.checksum);
        match self.receiving.take_if(is_intact) {
            Some(receiving) => receiving.arriving.sink.finish()?,
            None => return Err(StorageError::fatal("checksum mismatch")),
        }
        Ok(SnapshotOutcome::Received)
    }
}

impl Receiving {
    /// Starts a transfer, resuming from any stored data of the same snapshot.
    fn begin(
        files: &dyn SnapshotFiles,
        from: MemberId,
        chunk: &InstallSnapshot,
    ) -> Result<Self, StorageError> {
        let content = match chunk.content {
            Content::Streamed(number) => format!("{:x}-{number:x}", from.directory_id),
            Content::Stored { length, checksum } => format!("{length:x}-{checksum:x}-kept"),
        };
        let mut arriving = files.receive(&chunk.base, &content)?;
        if arriving.length > max_length(chunk) {
            arriving.sink.discard();
            arriving = files.receive(&chunk.base, &content)?;
        }
        Ok(Self {
            from,
            base: chunk.base.clone(),
            content: chunk.content,
            arriving,
        })
    }

    /// Returns whether the chunk belongs to this snapshot. Comparing positions is not enough,
    /// because two replicas may serialize the same state differently.
    fn is_of(&self, from: MemberId, chunk: &InstallSnapshot) -> bool {
        let may_come = match self.content {
            Content::Streamed(_) => self.from == from,
            Content::Stored { .. } => true,
        };
        may_come && self.content == chunk.content && self.base == chunk.base
    }

    fn append(&mut self, chunk: &InstallSnapshot) -> Result<(), StorageError> {
        if chunk.end() > max_length(chunk) {
            return Err(StorageError::fatal(
                "received more data than the announced length",
            ));
        }
        let arriving = &mut self.arriving;
        arriving
            .sink
            .write_all(&chunk.data)
            .map_err(|error| StorageError::fatal(format!("cannot store a chunk: {error}")))?;
        arriving.checksum = crc32c::crc32c_append(arriving.checksum, &chunk.data);
        arriving.length = chunk.end();
        Ok(())
    }
}

fn max_length(chunk: &InstallSnapshot) -> u64 {
    match chunk.content {
        Content::Streamed(_) => u64::MAX,
        Content::Stored { length, .. } => length,
    }
}

#[cfg(test)]
mod tests;
