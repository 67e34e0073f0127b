//! Streams a response from a thread that may block.

use std::io::{self, BufWriter, Write};

use axum::body::{Body, Bytes};
use axum::http::header::{HeaderMap, HeaderName, HeaderValue, TE, TRAILER};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use crate::protocol::{ERROR_TRAILER, STALL_TIMEOUT};

const CHUNK_BYTES: usize = 64 << 10;
const QUEUED_CHUNKS_MAX: usize = 8;
const TRAILER_BYTES_MAX: usize = 4 << 10;

/// Returns a response with the output of `write`, which sends `subject`.
pub(super) fn respond(
    headers: &HeaderMap,
    subject: &'static str,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> Response {
    let (sender, mut chunks) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let writing = spawn_blocking(move || {
        let mut out = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender));
        let written = write(&mut out).and_then(|()| out.flush());
        // Dropping `out` would retry a write that has timed out.
        drop(out.into_parts());
        written.inspect_err(|error| tracing::warn!(%error, "cannot send {subject}"))
    });
    // A client that ignores trailers would take a partial response for a complete one, so an error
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
    ([(TRAILER, ERROR_TRAILER)], Body::new(body)).into_response()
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
