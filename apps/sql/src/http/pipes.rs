//! Adapters between streaming HTTP bodies and blocking I/O.

use std::io::{self, BufWriter, Read, Write};
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use futures_util::{StreamExt, stream};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// The timeout after which a stalled transfer is aborted.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of each body chunk.
const CHUNK_BYTES: usize = 128 << 10;

/// Returns a body that `write` produces on a blocking thread. If `write` fails, the body is
/// aborted.
pub fn written_by(write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static) -> Body {
    let (sender, chunks) = mpsc::channel(2);
    spawn_blocking(move || {
        let mut out = BufWriter::with_capacity(CHUNK_BYTES, BodyWriter(sender));
        let written = write(&mut out).and_then(|()| out.flush());
        let (out, _) = out.into_parts();
        written.or_else(|error| out.send(Err(error)))
    });
    let chunks = stream::unfold(chunks, async |mut chunks| {
        Some((chunks.recv().await?, chunks))
    });
    Body::from_stream(chunks)
}

struct BodyWriter(mpsc::Sender<io::Result<Bytes>>);

impl BodyWriter {
    /// Sends one chunk of the body. Times out if the client stops reading, because the database
    /// view uses disk space for as long as it is open.
    fn send(&self, chunk: io::Result<Bytes>) -> io::Result<()> {
        let sent = Handle::current().block_on(self.0.send_timeout(chunk, STALL_TIMEOUT));
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for BodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.send(Ok(Bytes::copy_from_slice(bytes)))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A blocking reader for a body. It must be used on one of the runtime's blocking threads.
pub struct BodyReader {
    chunks: BodyDataStream,
    chunk: Bytes,
}

impl From<Body> for BodyReader {
    fn from(body: Body) -> Self {
        let chunks = body.into_data_stream();
        let chunk = Bytes::new();
        Self { chunks, chunk }
    }
}

impl Read for BodyReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match Handle::current().block_on(timeout(STALL_TIMEOUT, self.chunks.next()))? {
                Some(chunk) => self.chunk = chunk.map_err(io::Error::other)?,
                None => return Ok(0),
            }
        }
        let count = out.len().min(self.chunk.len());
        out[..count].copy_from_slice(&self.chunk.split_to(count));
        Ok(count)
    }
}
