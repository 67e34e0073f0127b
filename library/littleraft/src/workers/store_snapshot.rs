//! Stores an incoming snapshot in a file, or streams it to the state machine's [`Stager`], with
//! which a durable state machine avoids writing a large snapshot twice.
//!
//! For staged data, the file is a small placeholder with the sessions and the stager's name for the
//! data. It is durable before the log is reset, so the installation stays atomic. It is never sent
//! to another replica, because a durable state machine creates a new snapshot for that.

use std::future::poll_fn;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_channel::{mpsc, oneshot};
use futures_util::StreamExt;
use littleraft_core::message::{Content, InstallSnapshot, InstallSnapshotReply, SnapshotOutcome};
use littleraft_core::{Codec, LogId, MemberId, SnapshotMeta};
use littleraft_wal::SnapshotWriter;

use crate::runtime::host::threads::block_on;
use crate::runtime::host::{TaskKind, Work};
use crate::state_machine::raw::Stager;
use crate::state_machine::replicated::snapshot_format::{FullSnapshot, is_intact, read_with};
use crate::storage::snapshot_files::SnapshotFiles;
use crate::workers::{Report, Workers};

/// The silence after which a transfer releases its resources. The sender's own timeout is shorter.
const ABANDONED: Duration = Duration::from_secs(120);
/// The number of chunks that may wait for the stager.
const STAGED_CHUNKS_MAX: usize = 32;

type Chunks = mpsc::Receiver<(MemberId, Box<InstallSnapshot>)>;
type Placeholder = FullSnapshot<Vec<u8>>;

#[derive(Clone)]
pub(crate) struct SnapshotReceiver {
    pub(crate) files: SnapshotFiles,
    pub(crate) stager: Option<Arc<dyn Stager>>,
    pub(crate) workers: Workers,
}

/// A snapshot that has been partly received.
struct Partial {
    base: SnapshotMeta,
    /// Distinguishes two encodings of the same state.
    name: String,
    length: u64,
    sink: Sink,
}

enum Sink {
    File(Box<SnapshotWriter>),
    Stager(mpsc::Sender<Bytes>, oneshot::Receiver<io::Result<Placeholder>>),
}

impl SnapshotReceiver {
    /// Starts a worker that stores chunks until a snapshot is complete or abandoned.
    pub(crate) fn spawn(&self, chunks: Chunks) {
        if let Err(error) = self.workers.spawn(TaskKind::ReceiveSnapshot, self.clone().run(chunks))
        {
            self.workers.warn(format!("cannot receive a snapshot: {error}"));
        }
    }

    async fn run(self, mut chunks: Chunks) {
        let workers = &self.workers;
        let mut partial = None;
        while let Some(Some((from, chunk))) = workers.host.timeout(ABANDONED, chunks.next()).await
            && !workers.cancellation.is_cancelled()
        {
            let outcome = self.store(&mut partial, from, &chunk).await.unwrap_or_else(|error| {
                workers.warn(format!("cannot receive a snapshot from {}: {error}", from.replica));
                SnapshotOutcome::Rejected
            });
            let reply = InstallSnapshotReply { rpc_id: chunk.rpc_id, outcome };
            workers.report(Report::ChunkHandled(from, chunk.base.into(), reply));
            if outcome == SnapshotOutcome::Received {
                break;
            }
        }
        suspend(partial).await;
    }

    async fn store(
        &self,
        current: &mut Option<Partial>,
        from: MemberId,
        chunk: &InstallSnapshot,
    ) -> io::Result<SnapshotOutcome> {
        let name = match chunk.content {
            Content::Streamed(stream_id) => format!("{:x}-{stream_id:x}", from.directory_id),
            Content::File { length, checksum } => format!("{length:x}-{checksum:x}-kept"),
        };
        let mut partial =
            match current.take_if(|partial| partial.base == chunk.base && partial.name == name) {
                Some(partial) => partial,
                // The chunk may be a delayed one from an earlier transfer. If not, its sender
                // restarts.
                None if chunk.offset > 0 && current.is_some() => {
                    return Ok(SnapshotOutcome::NextOffset(0));
                }
                None => {
                    suspend(current.take()).await;
                    self.start_transfer(chunk, name)?
                }
            };
        if chunk.offset == partial.length {
            let appended = partial.append(chunk).await;
            if appended.is_err() || chunk.done {
                // After a failed append, this cleans up and returns the error.
                self.finish(partial, appended).await?;
                return Ok(SnapshotOutcome::Received);
            }
        }
        Ok(SnapshotOutcome::NextOffset(current.insert(partial).length))
    }

    /// Starts a transfer, or resumes it from a file with a part of the same snapshot.
    fn start_transfer(&self, chunk: &InstallSnapshot, name: String) -> io::Result<Partial> {
        let base = chunk.base.clone();
        let (length, sink) = if let Some(stager) = &self.stager {
            (0, self.start_stager(stager.clone(), base.position)?)
        } else {
            let mut file = self.files.receive(&base, &name)?;
            if file.length() > max_length(chunk) {
                file.discard();
                file = self.files.receive(&base, &name)?;
            }
            (file.length(), Sink::File(file.into()))
        };
        Ok(Partial { base, name, length, sink })
    }

    fn start_stager(&self, stager: Arc<dyn Stager>, position: LogId) -> io::Result<Sink> {
        let (sender, chunks) = mpsc::channel(STAGED_CHUNKS_MAX);
        let (result, placeholder) = oneshot::channel();
        let has_threads = self.workers.host.has_threads();
        self.workers.spawn(TaskKind::StageSnapshot, async move {
            let mut stream = ChunkReader { chunks, chunk: Bytes::new() };
            if !has_threads {
                // A stager that blocks would never be resumed, so it starts with the whole stream.
                let all: Vec<Bytes> = stream.chunks.by_ref().collect().await;
                stream.chunk = all.concat().into();
            }
            drop(result.send(stage(&*stager, position, stream)));
        })?;
        Ok(Sink::Stager(sender, placeholder))
    }

    /// Makes the snapshot durable and visible if it is complete and intact, and deletes it
    /// otherwise.
    async fn finish(&self, partial: Partial, appended: io::Result<()>) -> io::Result<()> {
        self.workers.host.take_time_for(Work::StageSnapshot).await;
        match partial.sink {
            Sink::File(file) if appended.is_ok() && is_intact(file.checksum()) => {
                file.finish().map(drop).map_err(io::Error::other)
            }
            Sink::File(file) => {
                file.discard();
                appended.and(Err(io::Error::other("checksum mismatch")))
            }
            Sink::Stager(chunks, placeholder) => {
                drop(chunks);
                let mut placeholder = placeholder.await.map_err(io::Error::other)??;
                appended?;
                self.files.save(&partial.base, &mut placeholder).map_err(io::Error::other)
            }
        }
    }
}

impl Partial {
    async fn append(&mut self, chunk: &InstallSnapshot) -> io::Result<()> {
        if chunk.end() > max_length(chunk) {
            return Err(io::Error::other("received more data than the announced length"));
        }
        self.length = chunk.end();
        match &mut self.sink {
            Sink::File(file) => file.write(&chunk.data).map_err(io::Error::other),
            Sink::Stager(chunks, _) => {
                let ready = poll_fn(|context| chunks.poll_ready(context)).await;
                ready.and_then(|()| chunks.start_send(chunk.data.clone())).map_err(io::Error::other)
            }
        }
    }
}

/// Ends an incomplete transfer. A file is kept, so that the transfer can resume. A stager deletes
/// its data, which must not overlap with the next snapshot.
async fn suspend(partial: Option<Partial>) {
    if let Some(Sink::Stager(chunks, placeholder)) = partial.map(|partial| partial.sink) {
        drop(chunks);
        drop(placeholder.await);
    }
}

fn max_length(chunk: &InstallSnapshot) -> u64 {
    match chunk.content {
        Content::Streamed(_) => u64::MAX,
        Content::File { length, .. } => length,
    }
}

/// Passes a snapshot to a stager, and returns the placeholder to save instead.
///
/// # Errors
///
/// Fails if the stream is corrupt or incomplete, or if the stager fails.
pub fn stage(
    stager: &dyn Stager,
    position: LogId,
    stream: impl Read + Send + 'static,
) -> io::Result<Placeholder> {
    let (sessions, view) = read_with(stream, |state| stager.stage(position, state))?;
    Ok(FullSnapshot { sessions: sessions.to_bytes(), view })
}

/// A blocking reader of chunks, which reaches its end when the sender is dropped.
struct ChunkReader {
    chunks: mpsc::Receiver<Bytes>,
    chunk: Bytes,
}

impl Read for ChunkReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty()
            && let Some(chunk) = block_on(self.chunks.next())
        {
            self.chunk = chunk;
        }
        (&mut self.chunk).reader().read(out)
    }
}
