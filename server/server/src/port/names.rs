//! The name by which a client calls the server, in HTTP/2.
//!
//! Some clients of etcd give a whole endpoint as the name: `http://127.0.0.1:2379` (etcdctl 3.4, in commands that ask each endpoint),
//! or `#initially=[127.0.0.1:2379]` (all of version 3.5.0). etcd takes any name, but the HTTP/2 library refuses requests with one
//! that has such characters. Nobody here needs the name. So a name that the library would refuse is overwritten before the library
//! sees it. All other bytes stay as they are, and none is added or removed.

mod hpack;
#[cfg(test)]
mod tests;

use std::io;
use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use tokio::io::{AsyncRead, ReadBuf};

/// The first bytes of each HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
/// The kind of frame that a request begins with.
const HEADERS: u8 = 1;
/// The flags of such a frame for padding and a priority, which would come before its fields. These clients send neither.
const PADDED_OR_PRIORITY: u8 = 0x08 | 0x20;
/// The library refuses connections with longer frames.
const FRAME_BYTES_MAX: usize = 16_384;

/// Reads one connection, and overwrites the names that the library would refuse.
pub(crate) struct Names {
    /// The part of the preface that has not come yet.
    preface: &'static [u8],
    /// The bytes until the next frame begins.
    until_frame: usize,
    /// The beginning of a frame that has not come as a whole.
    incomplete: BytesMut,
    /// Bytes that are handed on before more is read.
    ready: BytesMut,
}

impl Names {
    pub(crate) fn new() -> Self {
        Self {
            preface: PREFACE,
            until_frame: PREFACE.len(),
            incomplete: BytesMut::new(),
            ready: BytesMut::new(),
        }
    }

    /// Reads from `stream` as its own `poll_read` does. The frame that a request begins with is handed on once it has come as a whole:
    /// the library can't use a part of it either.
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

    /// Overwrites refused names in the next bytes of the connection. Returns how many bytes are complete. The others are the beginning
    /// of a frame, and come again with the rest of it.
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
                hpack::overwrite_refused_name(fields);
            }
            self.until_frame = FRAME_HEADER_BYTES + length;
        }
    }

    /// A connection that begins otherwise is HTTP/1, which has no frames.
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
