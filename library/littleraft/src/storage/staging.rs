//! Streams an incoming snapshot to the state machine's [`Stager`], so that the snapshot data is
//! written to disk only once.
//!
//! The storage receives a small placeholder snapshot, which contains the sessions and the stager's
//! identifier for the staged data. The rest of the library treats the placeholder as an ordinary
//! snapshot. It is made durable before the log is truncated, so installation stays atomic. The
//! placeholder is never sent to another replica, because a durable state machine always creates a
//! new snapshot for sending.

use std::io::{self, Read, Write};
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use littleraft_core::{Codec, LogId, SnapshotMeta};
use littleraft_engine::error::StorageError;
use littleraft_engine::raw::{Kind, RawStateMachine, Stager};
use littleraft_engine::storage::{self, SnapshotFiles, SnapshotSink, SnapshotStream};
use littleraft_engine::{FullSnapshot, read_with};

/// The maximum number of chunks queued for the stager. The sender blocks at this limit.
const CHUNKS_MAX: usize = 32;

/// Returns the store for incoming snapshots, which routes them through the state machine's stager
/// if it has one.
pub fn staged<M: RawStateMachine>(
    files: Arc<dyn SnapshotFiles>,
    machine: &M,
) -> Arc<dyn SnapshotFiles> {
    match M::Kind::stager(machine).filter(|_| M::Kind::last_persisted(machine).is_some()) {
        Some(stager) => Arc::new(StagedFiles { files, stager }),
        None => files,
    }
}

struct StagedFiles {
    files: Arc<dyn SnapshotFiles>,
    stager: Arc<dyn Stager>,
}

impl SnapshotFiles for StagedFiles {
    fn create(&self, base: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StorageError> {
        let (chunks, arriving) = sync_channel(CHUNKS_MAX);
        let (stager, position) = (self.stager.clone(), base.position);
        let stage = move || {
            let stream = ChunkStream {
                arriving,
                chunk: Bytes::new(),
            };
            let (sessions, view) = read_with(stream, |state| stager.stage(position, state))?;
            let sessions = sessions.to_bytes();
            Ok(FullSnapshot { sessions, view })
        };
        let thread = thread::Builder::new().name("raft-stage".into());
        let thread = thread.spawn(stage).map_err(StorageError::fatal)?;
        Ok(Box::new(StagingSink {
            files: self.files.clone(),
            base: base.clone(),
            running: Some((chunks, thread)),
        }))
    }

    fn open(&self, position: LogId) -> Result<Box<dyn SnapshotStream>, StorageError> {
        self.files.open(position)
    }

    fn remove_up_to(&self, index: u64) -> Result<(), StorageError> {
        self.files.remove_up_to(index)
    }
}

/// The placeholder snapshot that refers to the staged data.
type Staged = io::Result<FullSnapshot<Vec<u8>>>;

struct StagingSink {
    files: Arc<dyn SnapshotFiles>,
    base: SnapshotMeta,
    running: Option<(SyncSender<Bytes>, JoinHandle<Staged>)>,
}

impl StagingSink {
    /// Ends the stream, and waits for the stager.
    fn end(&mut self) -> Staged {
        let (chunks, thread) = self.running.take().ok_or(io::ErrorKind::BrokenPipe)?;
        drop(chunks);
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    }
}

impl Write for StagingSink {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let (chunks, _) = self.running.as_ref().ok_or(io::ErrorKind::BrokenPipe)?;
        match chunks.send(Bytes::copy_from_slice(data)) {
            Ok(()) => Ok(data.len()),
            // The stager thread reads the whole stream unless it fails, so a closed channel
            // indicates an error.
            Err(_) => self.end().and(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SnapshotSink for StagingSink {
    fn finish(mut self: Box<Self>) -> Result<(), StorageError> {
        let mut staged = self.end().map_err(StorageError::fatal)?;
        storage::save(&*self.files, &self.base, &mut staged)
    }
}

impl Drop for StagingSink {
    /// Closes the stream early, which makes the stager delete its partial data. Waits for the
    /// stager to finish, so that the cleanup cannot overlap with the next snapshot.
    fn drop(&mut self) {
        if let Some((chunks, thread)) = self.running.take() {
            drop(chunks);
            drop(thread.join());
        }
    }
}

/// A reader over the incoming chunks, which reaches EOF when the sender is dropped.
struct ChunkStream {
    arriving: Receiver<Bytes>,
    chunk: Bytes,
}

impl Read for ChunkStream {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.arriving.recv() {
                Ok(chunk) => self.chunk = chunk,
                Err(_) => return Ok(0),
            }
        }
        let count = out.len().min(self.chunk.len());
        out[..count].copy_from_slice(&self.chunk.split_to(count));
        Ok(count)
    }
}
