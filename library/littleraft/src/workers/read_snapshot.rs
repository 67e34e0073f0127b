//! Reads the chunks of an outgoing snapshot on a worker.
//!
//! A view can only be written from its beginning, so the worker makes a *pass* over the snapshot,
//! and blocks whenever it is a chunk ahead. A request for any other offset starts a new pass.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::mem;

use bytes::Bytes;
use futures_channel::{mpsc, oneshot};
use futures_util::StreamExt;
use littleraft_core::message::{Content, InstallSnapshot};
use littleraft_core::{LogId, SnapshotMeta};

use crate::runtime::channel::{Sender, channel};
use crate::runtime::host::TaskKind;
use crate::runtime::host::threads::block_on;
use crate::state_machine::raw::Snapshot;
use crate::state_machine::replicated::snapshot_format::TRAILER_BYTES;
use crate::storage::snapshot_files::SnapshotFiles;
use crate::workers::Workers;

const BUFFER_BYTES: usize = 256 << 10;
/// A number of chunks that no snapshot reaches, so that a channel of this size never blocks.
const READ_AHEAD_UNLIMITED: usize = 1 << 28;

/// The data of a chunk, and whether it is the last one.
type ChunkResult = io::Result<(Vec<u8>, bool)>;

/// Completes when the worker of a snapshot has ended.
pub(crate) type Closed = oneshot::Receiver<()>;

/// A snapshot to send. Dropping it ends its worker.
pub(crate) struct OutgoingSnapshot {
    /// A chunk without data.
    pub(crate) probe: InstallSnapshot,
    /// The chunks that may have to be resent.
    unacknowledged: VecDeque<InstallSnapshot>,
    /// Requests a pass from an offset.
    passes: Sender<(u64, mpsc::Sender<ChunkResult>)>,
    /// The current pass, and the offset of its next chunk.
    pass: Option<(u64, mpsc::Receiver<ChunkResult>)>,
    read_ahead: usize,
}

impl OutgoingSnapshot {
    pub(crate) fn from_file(
        files: &SnapshotFiles,
        position: LogId,
        chunk_bytes: usize,
        workers: &Workers,
    ) -> io::Result<(Self, Closed)> {
        let mut file = files.open(position).map_err(io::Error::other)?;
        // A CRC over the whole file, including its trailer, would be the same for every snapshot.
        let mut trailer = [0; TRAILER_BYTES];
        file.seek(SeekFrom::End(-(TRAILER_BYTES as i64)))?;
        file.read_exact(&mut trailer)?;
        let content =
            Content::File { length: file.length(), checksum: u32::from_le_bytes(trailer) };
        Self::start(file.base().clone(), content, chunk_bytes, workers, move |out| {
            file.seek(SeekFrom::Start(mem::take(&mut out.skip)))?;
            io::copy(&mut BufReader::with_capacity(BUFFER_BYTES, &mut file), out).map(drop)
        })
    }

    /// `stream_id` must be unique among this replica's snapshots.
    pub(crate) fn from_view(
        view: impl Snapshot,
        base: SnapshotMeta,
        stream_id: u64,
        chunk_bytes: usize,
        workers: &Workers,
    ) -> io::Result<(Self, Closed)> {
        let mut view = workers.cancellation.wrap(view);
        Self::start(base, Content::Streamed(stream_id), chunk_bytes, workers, move |out| {
            view.write_to(out)
        })
    }

    fn start(
        base: SnapshotMeta,
        content: Content,
        chunk_bytes: usize,
        workers: &Workers,
        mut write: impl FnMut(&mut ChunkWriter) -> io::Result<()> + Send + 'static,
    ) -> io::Result<(Self, Closed)> {
        let (passes, mut requests) = channel();
        let (close, closed) = oneshot::channel();
        let own_workers = workers.clone();
        workers.spawn(TaskKind::ReadSnapshot, async move {
            while requests.ready().await
                && let Some((skip, chunks)) = { requests.take_all().pop() }
            {
                if let Content::Streamed(_) = content {
                    own_workers.take_time_for_snapshot().await;
                }
                let mut out = ChunkWriter { skip, chunk: Vec::new(), chunk_bytes, chunks };
                let written = write(&mut out);
                out.finish(written);
            }
            drop((write, close));
        })?;
        let snapshot = Self {
            probe: InstallSnapshot {
                rpc_id: 0,
                base,
                content,
                offset: 0,
                data: Bytes::new(),
                done: false,
            },
            unacknowledged: VecDeque::new(),
            passes,
            pass: None,
            // Without threads, a writer that blocks would never be resumed.
            read_ahead: if workers.host.has_threads() { 0 } else { READ_AHEAD_UNLIMITED },
        };
        Ok((snapshot, closed))
    }

    /// Returns the chunk that starts at `offset`. Cancel-safe.
    pub(crate) async fn chunk_at(&mut self, offset: u64) -> io::Result<InstallSnapshot> {
        if let Some(chunk) = self.unacknowledged.iter().find(|chunk| chunk.offset == offset) {
            return Ok(chunk.clone());
        }
        self.pass.take_if(|(next_offset, _)| *next_offset != offset);
        let (next_offset, chunks) = self.pass.get_or_insert_with(|| {
            let (sender, chunks) = mpsc::channel(self.read_ahead);
            self.unacknowledged.clear();
            self.passes.send((offset, sender));
            (offset, chunks)
        });
        let (data, done) = chunks.next().await.ok_or(io::ErrorKind::BrokenPipe)??;
        let chunk = InstallSnapshot { offset, data: data.into(), done, ..self.probe.clone() };
        *next_offset = chunk.end();
        if done {
            self.pass = None;
        }
        self.unacknowledged.push_back(chunk.clone());
        Ok(chunk)
    }

    /// Frees the chunks that the follower has stored.
    pub(crate) fn release_before(&mut self, offset: u64) {
        self.unacknowledged.retain(|chunk| chunk.offset >= offset);
    }
}

/// Discards the first `skip` bytes, and splits the rest into chunks. A full chunk is only sent when
/// more data follows, so that the last chunk can be flagged.
struct ChunkWriter {
    skip: u64,
    chunk: Vec<u8>,
    chunk_bytes: usize,
    chunks: mpsc::Sender<ChunkResult>,
}

impl ChunkWriter {
    fn send(&mut self, chunk: ChunkResult) -> Result<(), mpsc::SendError> {
        block_on(poll_fn(|context| self.chunks.poll_ready(context)))?;
        self.chunks.start_send(chunk)
    }

    fn finish(mut self, written: io::Result<()>) {
        let last = written.and_then(|()| match self.skip {
            0 => Ok((mem::take(&mut self.chunk), true)),
            _ => Err(io::Error::other("the offset is beyond the end of the snapshot")),
        });
        // The transfer may have abandoned this pass.
        let _ = self.send(last);
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.skip > 0 {
            let count = self.skip.min(data.len() as u64);
            self.skip -= count;
            return Ok(count as usize);
        }
        if self.chunk.len() == self.chunk_bytes && !data.is_empty() {
            let full = mem::replace(&mut self.chunk, Vec::with_capacity(self.chunk_bytes));
            self.send(Ok((full, false))).map_err(io::Error::other)?;
        }
        let count = data.len().min(self.chunk_bytes - self.chunk.len());
        self.chunk.write(&data[..count])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
