//! A single attempt to connect to a replica and complete the handshake.
//!
//! The methods never block, so one thread can drive several attempts concurrently.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use bytes::Bytes;
use rustix::event::PollFlags;
use rustix::fd::BorrowedFd;

use crate::Reason;
use crate::call::{Channel, Dialed};
use crate::hello::{Greeting, HEAD_BYTES, HandshakeReply, Purpose, answer_head, check_body};
use crate::link::Link;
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
    pub dialed: Dialed,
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
            purpose: Purpose::Carry(link.class),
        };
        // Create the TLS session first, because the first bytes must be sent immediately after
        // connecting.
        let session = shared
            .tls
            .as_ref()
            .map(|tls| tls.dial(&link.address))
            .transpose()?;
        let stream = Stream::connect(target)?;
        Ok(Self {
            dialed: Dialed { stream, session },
            greeting: Some(greeting.encode()),
            answer: Vec::new(),
        })
    }

    /// Makes as much progress as possible without blocking. Returns the answer once it is complete.
    pub(crate) fn advance(&mut self) -> Result<Option<HandshakeReply>, HandshakeError> {
        if let Some(greeting) = &self.greeting {
            if !self.dialed.stream.is_connected()? {
                return Ok(None);
            }
            // The greeting is small enough to fit in the send buffer of a new socket.
            self.dialed
                .with_channel(|channel| channel.write_all(greeting))?;
            self.greeting = None;
        }
        let answer = &mut self.answer;
        self.dialed
            .with_channel(|channel| read_answer(channel, answer))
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
        (self.dialed.stream.as_fd(), flags)
    }
}

/// Appends the available bytes of the answer to `read`.
fn read_answer(
    channel: &mut dyn Channel,
    read: &mut Vec<u8>,
) -> Result<Option<HandshakeReply>, HandshakeError> {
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
