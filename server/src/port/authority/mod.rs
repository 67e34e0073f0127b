//! Sanitizes the `:authority` header of HTTP/2 requests.
//!
//! Some etcd clients send a whole endpoint as the authority: `http://127.0.0.1:2379` (etcdctl 3.4,
//! in commands that query each endpoint) or `#initially=[127.0.0.1:2379]` (all clients of version
//! 3.5.0). etcd accepts any value, but the HTTP/2 library rejects such values. gRPC requests do not
//! need the authority, so an invalid authority is overwritten in place before the library parses
//! it. All other bytes, and the length of the stream, are unchanged.

mod hpack;
#[cfg(test)]
mod tests;

use std::io;
use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use tokio::io::{AsyncRead, ReadBuf};

/// The HTTP/2 connection preface.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
/// The type of the frame that starts a request.
const HEADERS: u8 = 1;
/// The flags that indicate padding or priority data before the header fields. Clients that send
/// invalid authorities use neither flag.
const PADDED_OR_PRIORITY: u8 = 0x08 | 0x20;
/// The maximum frame size. The HTTP/2 library closes a connection that sends a larger frame.
const FRAME_BYTES_MAX: usize = 16_384;

/// A read filter that overwrites invalid authorities on one connection.
pub(crate) struct AuthorityFilter {
    /// The part of the preface that has not been received yet.
    preface: &'static [u8],
    /// The number of bytes before the next frame.
    until_frame: usize,
    /// The start of a partially received frame.
    incomplete: BytesMut,
    /// Filtered bytes to return before reading more.
    ready: BytesMut,
}

impl AuthorityFilter {
    pub(crate) fn new() -> Self {
        Self {
            preface: PREFACE,
            until_frame: PREFACE.len(),
            incomplete: BytesMut::new(),
            ready: BytesMut::new(),
        }
    }

    /// Reads from `stream` and filters the bytes. A HEADERS frame is buffered until it is complete,
    /// which adds no delay because the HTTP/2 library cannot process a partial frame.
    pub(crate) fn poll_read(
        &mut self,
        mut stream: Pin<&mut impl AsyncRead>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.ready.is_empty() {
            let before = buffer.filled().len();
            ready!(stream.as_mut().poll_read(context, buffer))?;
            let read = &mut buffer.filled_mut()[before..];
            if read.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if self.incomplete.is_empty() {
                let complete = self.overwrite(read);
                self.incomplete.extend_from_slice(&read[complete..]);
                buffer.set_filled(before + complete);
                if complete > 0 {
                    return Poll::Ready(Ok(()));
                }
            } else {
                self.incomplete.extend_from_slice(read);
                buffer.set_filled(before);
                let mut bytes = take(&mut self.incomplete);
                let complete = self.overwrite(&mut bytes);
                self.incomplete = bytes.split_off(complete);
                self.ready = bytes;
            }
        }
        let length = self.ready.len().min(buffer.remaining());
        buffer.put_slice(&self.ready.split_to(length));
        Poll::Ready(Ok(()))
    }

    /// Overwrites invalid authorities in `bytes` and returns the number of bytes processed. Any
    /// remaining bytes are the start of an incomplete frame, and the caller must pass them again
    /// when more data has arrived.
    fn overwrite(&mut self, bytes: &mut [u8]) -> usize {
        self.compare_preface(bytes);
        let mut at = 0;
        loop {
            let skipped = self.until_frame.min(bytes.len() - at);
            self.until_frame -= skipped;
            at += skipped;
            let [high, middle, low, kind, flags, _, _, _, _, payload @ ..] = &mut bytes[at..]
            else {
                return at;
            };
            let length = u32::from_be_bytes([0, *high, *middle, *low]) as usize;
            let begins_with_fields = *kind == HEADERS && *flags & PADDED_OR_PRIORITY == 0;
            if begins_with_fields && length <= FRAME_BYTES_MAX {
                let Some(fields) = payload.get_mut(..length) else {
                    return at;
                };
                hpack::overwrite_invalid_authority(fields);
            }
            self.until_frame = FRAME_HEADER_BYTES + length;
        }
    }

    /// Disables the filter if the preface does not match, which means that the connection uses
    /// HTTP/1.
    fn compare_preface(&mut self, bytes: &[u8]) {
        let length = self.preface.len().min(bytes.len());
        let (expected, rest) = self.preface.split_at(length);
        self.preface = rest;
        if bytes[..length] != *expected {
            self.preface = &[];
            self.until_frame = usize::MAX;
        }
    }
}
