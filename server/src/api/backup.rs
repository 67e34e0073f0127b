//! Streams a backup of the store, generating it on the fly.

use std::io::{self, Write};
use std::time::Duration;

use bytes::BytesMut;
use littleraft_api::ETCD_VERSION;
use littleraft_api::etcdserverpb::{ResponseHeader, SnapshotResponse};
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::{Sender, channel};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::backup::file;
use crate::store::StoreView;

/// The stream of backup chunks.
pub type Chunks = ReceiverStream<Result<SnapshotResponse, Status>>;

/// The maximum number of concurrent backups. Each backup occupies a thread of the blocking pool,
/// which also serves other clients' reads.
pub const BACKUPS_MAX: usize = 4;
/// How long a client may take to accept a chunk. Without a timeout, a backup that the client has
/// stopped reading would occupy its thread and keep deleted data on disk indefinitely.
pub const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
const CHUNK_BYTES: usize = 256 << 10;
/// The number of chunks buffered ahead of the client.
const CHUNKS_AHEAD: usize = 4;

/// Generates a backup on a blocking thread. The thread ends when the client has received the
/// backup, disconnects, or reads nothing for `stall_timeout`. `permit` is one of the
/// [`BACKUPS_MAX`] permits.
pub fn chunks(
    mut view: StoreView,
    header: ResponseHeader,
    permit: OwnedSemaphorePermit,
    stall_timeout: Duration,
) -> Chunks {
    let (chunks, receiver) = channel(CHUNKS_AHEAD + 1);
    // Reserve a channel slot for reporting an error, so that the client cannot mistake a partial
    // backup for a complete one.
    let last = chunks.clone().try_reserve_owned();
    let last = last.expect("new channel should have capacity");
    tokio::task::spawn_blocking(move || {
        if let Err(error) = send(&mut view, header, &chunks, stall_timeout) {
            last.send(Err(unreadable(error)));
        }
        drop(permit);
    });
    ReceiverStream::new(receiver)
}

/// Returns the status for stored data that is unreadable or corrupt.
pub fn unreadable(error: io::Error) -> Status {
    tracing::error!(%error, "cannot back up the store");
    Status::internal(format!("cannot back up the store: {error}"))
}

type Chunk = Result<SnapshotResponse, Status>;

fn send(
    view: &mut StoreView,
    header: ResponseHeader,
    chunks: &Sender<Chunk>,
    stall_timeout: Duration,
) -> io::Result<()> {
    let cluster = header.cluster_id;
    let mut out = ChunkWriter {
        remaining: view.bytes(),
        header,
        chunks,
        stall_timeout,
        buffer: BytesMut::with_capacity(CHUNK_BYTES),
    };
    file::write(view, cluster, &mut out)?;
    // The last chunk is never empty, because a backup's size is never a multiple of the chunk size.
    out.send(0)
}

/// A writer that splits its input into chunks.
struct ChunkWriter<'a> {
    /// An estimate of the remaining bytes. It stays above zero until the last chunk, because some
    /// clients stop reading when it reaches zero.
    remaining: u64,
    header: ResponseHeader,
    chunks: &'a Sender<Chunk>,
    stall_timeout: Duration,
    buffer: BytesMut,
}

impl ChunkWriter<'_> {
    fn send(&mut self, remaining_bytes: u64) -> io::Result<()> {
        let blob = self.buffer.split().freeze();
        self.buffer.reserve(CHUNK_BYTES);
        let chunk = SnapshotResponse {
            header: Some(self.header),
            remaining_bytes,
            blob,
            version: ETCD_VERSION.to_owned(),
        };
        let sent = timeout(self.stall_timeout, self.chunks.send(Ok(chunk)));
        let sent = Handle::current().block_on(sent).map_err(|_| {
            let text = format!("the client has read nothing for {:?}", self.stall_timeout);
            io::Error::new(io::ErrorKind::TimedOut, text)
        })?;
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(CHUNK_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..length]);
        if self.buffer.len() == CHUNK_BYTES {
            self.remaining = self.remaining.saturating_sub(CHUNK_BYTES as u64).max(1);
            self.send(self.remaining)?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use littleraft::raw::{DurableStateMachine, LibraryState, LogId};
    use littleraft_api::etcdserverpb::PutRequest;
    use tokio::sync::Semaphore;
    use tokio_stream::StreamExt;

    use super::*;
    use crate::command::command::Kind;
    use crate::store::{Store, encode};

    #[tokio::test]
    async fn unread_backup_times_out_with_an_error() {
        let mut store = Store::in_memory().expect("in-memory store should not fail");
        let put = encode(Kind::Put(PutRequest {
            key: "key".into(),
            value: vec![b'x'; 2 * CHUNKS_AHEAD * CHUNK_BYTES].into(),
            ..PutRequest::default()
        }));
        let position = LogId::new(1, 1);
        let stored = store.execute(position, 0, &put);
        stored.expect("put should succeed");
        let committed = store.commit(position, &LibraryState::default());
        committed.expect("in-memory store should not fail");
        let view = store.reader().view().expect("in-memory store should not fail");
        let permits = Arc::new(Semaphore::new(1));
        let permit = permits.clone().acquire_owned().await.expect("semaphore should be open");
        let unread = chunks(view, ResponseHeader::default(), permit, Duration::from_millis(10));
        let free = timeout(Duration::from_secs(20), permits.acquire()).await;
        drop(free.expect("backup should release its permit").expect("semaphore should be open"));
        let read: Vec<Chunk> = unread.collect().await;
        assert!(read.last().is_some_and(Result::is_err), "{}", read.len());
    }
}
