//! Combines the writes of a connection into fewer system calls.
//!
//! The HTTP/2 library writes and flushes each response as soon as it is ready, and a TCP write is a
//! large part of the cost of a small request. Responses usually become ready in bursts, because one
//! commit or one read confirmation completes many requests.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::task::yield_now;

/// The maximum number of bytes buffered per connection.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// A buffered stream that leaves flushing to [`run`](Self::run). Shutting the stream down still
/// writes all buffered data.
pub struct Coalescing<S> {
    state: Arc<Mutex<State<S>>>,
    flush_requested: Arc<Notify>,
    may_buffer: Box<dyn Fn() -> bool + Send + Sync>,
}

struct State<S> {
    stream: S,
    buffer: BytesMut,
}

impl<S: AsyncWrite + Unpin> Coalescing<S> {
    /// Wraps a stream. Writes pass straight through while `may_buffer` returns `false`.
    pub fn new(stream: S, may_buffer: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        let buffer = BytesMut::new();
        Self {
            state: Arc::new(Mutex::new(State { stream, buffer })),
            flush_requested: Arc::default(),
            may_buffer: Box::new(may_buffer),
        }
    }

    /// Performs the requested flushes until one fails. This future must run in the task that writes
    /// to the stream, because a socket wakes only one writer.
    pub fn run(&self) -> impl Future<Output = io::Result<()>> + use<S> {
        let state = self.state.clone();
        let requested = self.flush_requested.clone();
        async move {
            loop {
                requested.notified().await;
                // Let the other runnable tasks add their responses.
                yield_now().await;
                poll_fn(|context| state.lock().poll_flush(context)).await?;
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> State<S> {
    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffer.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.buffer))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.buffer.advance(count),
            }
        }
        // Free the buffer, because the connection may now stay idle.
        self.buffer = BytesMut::new();
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.state.lock().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.state.lock();
        let count: usize = parts.iter().map(|part| part.len()).sum();
        if state.buffer.len() + count > BUFFER_BYTES_MAX {
            ready!(state.poll_flush(context))?;
        }
        if state.buffer.is_empty() && (count > BUFFER_BYTES_MAX || !(self.may_buffer)()) {
            return Pin::new(&mut state.stream).poll_write_vectored(context, parts);
        }
        for part in parts {
            state.buffer.extend_from_slice(part);
        }
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state.lock();
        if state.buffer.is_empty() {
            return state.poll_flush(context);
        }
        self.flush_requested.notify_one();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state.lock();
        ready!(state.poll_flush(context))?;
        Pin::new(&mut state.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    fn connect() -> (Coalescing<DuplexStream>, DuplexStream) {
        let (server, peer) = tokio::io::duplex(1000);
        (Coalescing::new(server, || true), peer)
    }

    #[tokio::test]
    async fn burst_is_written_at_once_and_its_buffer_is_freed() {
        let (mut server, mut peer) = connect();
        let mut flusher = Box::pin(server.run());
        for response in ["first ", "second"] {
            assert!(peer.read_u8().now_or_never().is_none());
            server.write_all(response.as_bytes()).await.unwrap();
            server.flush().await.unwrap();
            assert!(flusher.as_mut().now_or_never().is_none());
        }
        let mut received = Vec::new();
        peer.read_buf(&mut received).now_or_never();
        assert_eq!(received, b"first second");
        assert!(!server.state.lock().buffer.try_reclaim(1));
    }

    #[tokio::test]
    async fn slow_client_receives_all_data_in_order() {
        let (mut server, mut peer) = connect();
        let sizes = [10, BUFFER_BYTES_MAX, 10, 3 * BUFFER_BYTES_MAX, 10];
        let sent: Vec<Vec<u8>> = (0..).zip(sizes).map(|(byte, size)| vec![byte; size]).collect();
        let send = async {
            for response in &sent {
                server.write_all(response).await?;
                assert!(server.state.lock().buffer.len() <= BUFFER_BYTES_MAX);
            }
            server.shutdown().await
        };
        let mut received = Vec::new();
        tokio::try_join!(send, peer.read_to_end(&mut received)).unwrap();
        assert!(received == sent.concat());
    }
}
