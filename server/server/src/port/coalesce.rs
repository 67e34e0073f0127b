//! Combines the writes of a connection into fewer system calls.
//!
//! The HTTP/2 library writes each response as soon as it is ready, and a TCP write costs more than
//! the rest of a small request. Responses usually become ready in bursts, because one commit or one
//! read confirmation completes many requests.

use std::io;

use futures_util::FutureExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::task::yield_now;

/// The maximum size of one write. A connection buffers at most twice this size.
const BATCH_BYTES: usize = 64 << 10;

/// Returns a buffered version of `stream`, and a future that writes the buffer to `stream`. The
/// future completes when the buffered stream has been closed and all its data has been written.
pub fn writes<S: AsyncRead + AsyncWrite>(
    stream: S,
) -> (
    impl AsyncRead + AsyncWrite + Unpin,
    impl Future<Output = io::Result<()>>,
) {
    let (reader, writer) = tokio::io::split(stream);
    let (input, output) = tokio::io::duplex(BATCH_BYTES);
    (tokio::io::join(reader, input), forward(output, writer))
}

async fn forward(mut buffer: DuplexStream, mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
    // The batch grows on demand, so that a connection with small responses uses little memory.
    let mut batch = Vec::new();
    while buffer.read_buf(&mut batch).await? > 0 {
        if batch.len() < BATCH_BYTES {
            // Let the other runnable tasks add their responses.
            yield_now().await;
            let mut more = (&mut buffer).take((BATCH_BYTES - batch.len()) as u64);
            while let Some(Ok(1..)) = more.read_buf(&mut batch).now_or_never() {}
        }
        writer.write_all(&batch).await?;
        writer.flush().await?;
        batch.clear();
    }
    writer.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn burst_is_written_at_once() {
        let (ours, mut theirs) = tokio::io::duplex(BATCH_BYTES);
        let (mut stream, writer) = writes(ours);
        let mut writer = Box::pin(writer);
        stream.write_all(b"first ").await.unwrap();
        assert!(writer.as_mut().now_or_never().is_none());
        assert!(theirs.read_u8().now_or_never().is_none());
        stream.write_all(b"second").await.unwrap();
        assert!(writer.as_mut().now_or_never().is_none());
        let mut received = Vec::new();
        theirs.read_buf(&mut received).await.unwrap();
        assert_eq!(received, b"first second");
    }

    #[tokio::test]
    async fn buffered_data_is_delivered_after_close() {
        let sent = Vec::from_iter((0..5 * BATCH_BYTES).map(|at| (at % 251) as u8));
        let (ours, mut theirs) = tokio::io::duplex(1000);
        let (mut stream, writer) = writes(ours);
        let (data, mut received) = (&sent, Vec::new());
        let send = async move { stream.write_all(data).await };
        tokio::try_join!(send, writer, theirs.read_to_end(&mut received)).unwrap();
        assert!(received == sent);
    }
}
