//! A single attempt to connect to a replica and complete the handshake.
//!
//! The methods never block, so one thread can drive several attempts concurrently.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use rustix::event::PollFlags;
use rustix::fd::BorrowedFd;

use crate::Reason;
use crate::hello::{Greeting, HEAD_BYTES, HandshakeReply, answer_head, check_body};
use crate::link::{Connection, Link};
use crate::shared::Shared;
use crate::stream::Stream;
use crate::tls::TLS_ERROR;

/// The reason why an attempt failed.
#[derive(Debug)]
pub(crate) enum HandshakeError {
    /// The connection could not be established or was closed.
    Io(ErrorKind),
    /// Either side rejected the other.
    Rejected(Reason),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            TLS_ERROR => Self::Rejected(Reason::Tls(error.to_string())),
            kind => Self::Io(kind),
        }
    }
}

impl From<Reason> for HandshakeError {
    fn from(reason: Reason) -> Self {
        Self::Rejected(reason)
    }
}

pub(crate) struct Attempt {
    pub connection: Connection,
    /// The greeting, which is pending until the connection is established.
    greeting: Option<Bytes>,
    /// The bytes of the answer received so far.
    answer: Vec<u8>,
}

impl Attempt {
    /// Starts connecting to `target`, one of the addresses that the link's address resolves to.
    pub(crate) fn begin(
        target: SocketAddr,
        link: &Link,
        shared: &Shared,
    ) -> Result<Self, HandshakeError> {
        let greeting = Greeting {
            endpoint: shared.id,
            class: link.class,
        };
        // Create the TLS session first, because the first bytes must be sent immediately after
        // connecting.
        let session = shared
            .tls
            .as_ref()
            .map(|tls| tls.dial(&link.address))
            .transpose()?;
        let stream = Arc::new(Stream::connect(target)?);
        Ok(Self {
            connection: Connection { stream, session },
            greeting: Some(greeting.encode()),
            answer: Vec::new(),
        })
    }

    /// Makes as much progress as possible without blocking. Returns the answer once it is complete.
    pub(crate) fn advance(&mut self) -> Result<Option<HandshakeReply>, HandshakeError> {
        let stream = &*self.connection.stream;
        if self.greeting.is_some() && !stream.is_connected()? {
            return Ok(None);
        }
        let (greeting, answer) = (self.greeting.take(), &mut self.answer);
        match &mut self.connection.session {
            None => exchange(stream, greeting, answer),
            Some(session) => exchange(session.over(stream), greeting, answer),
        }
    }

    /// Returns whether the TCP connection is established.
    pub(crate) fn is_connected(&self) -> bool {
        self.greeting.is_none()
    }

    /// Returns the readiness event that [`advance`](Self::advance) needs to make progress.
    pub(crate) fn awaits(&self) -> (BorrowedFd<'_>, PollFlags) {
        let flags = if self.is_connected() {
            PollFlags::IN
        } else {
            PollFlags::OUT
        };
        (self.connection.stream.as_fd(), flags)
    }
}

/// Sends the greeting if it is pending, and appends the available bytes of the answer to `read`.
fn exchange(
    mut channel: impl Read + Write,
    greeting: Option<Bytes>,
    read: &mut Vec<u8>,
) -> Result<Option<HandshakeReply>, HandshakeError> {
    if let Some(greeting) = greeting {
        // The greeting is small enough to fit in the send buffer of a new socket.
        channel.write_all(&greeting)?;
    }
    loop {
        let mut bytes = HEAD_BYTES;
        if let Some((head, body)) = read.split_first_chunk::<HEAD_BYTES>() {
            let (version, length) = answer_head(*head)?;
            if body.len() == length {
                let body = check_body(*head, body.to_vec())?;
                return Ok(Some(HandshakeReply::decode(version, body)?));
            }
            bytes += length;
        }
        // Do not read past the end of the answer.
        let mut room = vec![0; bytes - read.len()];
        match channel.read(&mut room) {
            Ok(0) => return Err(HandshakeError::Io(ErrorKind::ConnectionReset)),
            Ok(count) => read.extend_from_slice(&room[..count]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
}
