//! Receives a long response.

use std::io::{self, BufRead, Read};

use axum::body::Body;
use bytes::{Buf, Bytes};
use http_body_util::BodyExt;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::Error;
use crate::http::{RequestError, lost};
use crate::protocol::{ERROR_TRAILER, STALL_TIMEOUT};

pub(super) struct Download {
    body: Body,
    /// What the replica does, for its error.
    action: &'static str,
    /// The part of the last chunk that has not been read.
    unread: Bytes,
}

impl Download {
    pub(super) fn new(body: Body, action: &'static str) -> Self {
        Self { body, action, unread: Bytes::new() }
    }

    /// Returns the next chunk, or `None` at the end of a complete response.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while let Some(frame) = timeout(STALL_TIMEOUT, self.body.frame()).await.map_err(lost)? {
            let frame = frame.map_err(|error| Error::Download(lost(error)))?;
            if let Some(cause) = frame.trailers_ref().and_then(|all| all.get(ERROR_TRAILER)) {
                let cause = String::from_utf8_lossy(cause.as_bytes());
                return Err(RequestError::Failed(format!("cannot {}: {cause}", self.action)).into());
            }
            if let Some(chunk) = frame.into_data().ok().filter(|chunk| !chunk.is_empty()) {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }
}

/// For a blocking task of the runtime that has sent the request.
impl BufRead for Download {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.unread.is_empty() {
            let chunk = Handle::current().block_on(self.next()).map_err(io::Error::other)?;
            self.unread = chunk.unwrap_or_default();
        }
        Ok(&self.unread)
    }

    fn consume(&mut self, count: usize) {
        self.unread.advance(count);
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}
