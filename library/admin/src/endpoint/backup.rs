//! Streams a backup.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use crate::offline::take_backup;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header::{HeaderMap, HeaderName, HeaderValue, TE, TRAILER};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use littleraft::raw::{RawStateMachine, Snapshot};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::spawn_blocking;

use super::api::ApiError;
use super::target::Selected;
use crate::protocol::{ERROR_TRAILER, STALL_TIMEOUT};

const CHUNK_BYTES: usize = 64 << 10;
const QUEUED_CHUNKS_MAX: usize = 8;
const TRAILER_BYTES_MAX: usize = 4 << 10;

pub(super) fn routes<M: RawStateMachine>() -> Router {
    // A backup may hold a copy of the whole state, so only one runs at a time, even among groups.
    let permits = Arc::new(Semaphore::new(1));
    Router::new().route("/backup", get(backup::<M>).with_state(permits))
}

async fn backup<M: RawStateMachine>(
    State(permits): State<Arc<Semaphore>>,
    Extension(target): Selected<M>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, ApiError> {
    let permit = permits.try_acquire_owned();
    let permit = permit.map_err(|_| ApiError::unavailable("another backup is in progress"))?;
    let mut backup = take_backup(&target.replica()?).await?;
    let (sender, mut chunks) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let writing = spawn_blocking(move || {
        let _permit = permit;
        let mut out = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender));
        let written = backup.write_to(&mut out).and_then(|()| out.flush());
        // Dropping `out` would retry a write that has timed out.
        drop(out.into_parts());
        written.inspect_err(|error| tracing::warn!(%error, "cannot send a backup"))
    });
    // A client that ignores trailers would take a partial backup for a complete one, so an error
    // aborts its connection.
    let reads_trailers = headers.get(TE).is_some_and(|value| value == "trailers");
    let end = stream::once(async move {
        match writing.await? {
            Ok(()) => Ok(Frame::data(Bytes::new())),
            Err(error) if reads_trailers => Ok(Frame::trailers(to_trailers(&error))),
            Err(error) => Err(error),
        }
    });
    let chunks = stream::poll_fn(move |context| chunks.poll_recv(context));
    let body = StreamBody::new(chunks.map(Frame::data).map(Ok).chain(end));
    Ok(([(TRAILER, ERROR_TRAILER)], Body::new(body)))
}

fn to_trailers(error: &io::Error) -> HeaderMap {
    let text = error.to_string().replace(char::is_control, " ");
    let text = &text.as_bytes()[..text.floor_char_boundary(TRAILER_BYTES_MAX)];
    let value = HeaderValue::from_bytes(text).expect("text should have no control characters");
    HeaderMap::from_iter([(HeaderName::from_static(ERROR_TRAILER), value)])
}

/// Blocks while the client is slow, and fails once it has stalled or disconnected.
struct ChunkWriter(mpsc::Sender<Bytes>);

impl Write for ChunkWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let length = data.len().min(CHUNK_BYTES);
        let chunk = Bytes::copy_from_slice(&data[..length]);
        let sent = Handle::current().block_on(self.0.send_timeout(chunk, STALL_TIMEOUT));
        sent.map(|()| length).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
