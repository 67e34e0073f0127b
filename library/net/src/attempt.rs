//! One attempt to reach a replica: a connection, and the handshake on it.
//!
//! Its methods never wait. So one thread can make several attempts beside each other.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};

use bytes::Bytes;
use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, connect, socket_with, sockopt};

use crate::Reason;
use crate::call::{Channel, Dialed};
use crate::dial::set_socket_options;
use crate::hello::{Answer, Greeting, HEAD_BYTES, answer_head, check_body};
use crate::shared::Shared;
use crate::tls::TLS_ERROR;

/// The reason why an attempt has failed.
#[derive(Debug)]
pub(crate) enum HandshakeError {
    /// The connection was not made, or it has ended.
    Io,
    /// The replica there refused the connection, or this one refuses the replica.
    Refused(Reason),
    /// Another replica listens there. This is its text.
    Another(String),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            TLS_ERROR => Self::Refused(Reason::Tls(error.to_string())),
            _ => Self::Io,
        }
    }
}

impl From<Reason> for HandshakeError {
    fn from(reason: Reason) -> Self {
        Self::Refused(reason)
    }
}

pub(crate) struct Attempt {
    pub target: SocketAddr,
    pub dialed: Dialed,
    /// The greeting, until the connection is made.
    greeting: Option<Bytes>,
    /// The part of the answer that has come.
    answer: Vec<u8>,
}

impl Attempt {
    /// Begins to connect to `target`, one of the addresses that `name` stands for.
    pub(crate) fn begin(
        target: SocketAddr,
        name: &str,
        greeting: &Greeting,
        shared: &Shared,
    ) -> Result<Self, HandshakeError> {
        // This comes first, because the first bytes must follow the connection at once.
        let session = shared.tls.as_ref().map(|tls| tls.dial(name)).transpose()?;
        let stream = begin_to_connect(target)?;
        set_socket_options(&stream)?;
        // The machine of a peer can vanish without closing the connection. Without this option it would take minutes to
        // notice.
        #[cfg(target_os = "linux")]
        sockopt::set_tcp_user_timeout(&stream, shared.options.stall_timeout.as_millis() as u32)
            .map_err(io::Error::from)?;
        Ok(Self {
            target,
            dialed: Dialed { stream, session },
            greeting: Some(greeting.encode()),
            answer: Vec::new(),
        })
    }

    /// Goes on as far as that is possible at once. Returns the answer when it is complete.
    pub(crate) fn advance(&mut self) -> Result<Option<Answer>, HandshakeError> {
        if let Some(greeting) = &self.greeting {
            if !is_connected(&self.dialed.stream)? {
                return Ok(None);
            }
            // The greeting is small, so it fits into the buffer of a new socket.
            self.dialed.talk(|channel| channel.write_all(greeting))?;
            self.greeting = None;
        }
        let answer = &mut self.answer;
        self.dialed.talk(|channel| read_answer(channel, answer))
    }

    /// Returns whether somebody has accepted the connection.
    pub(crate) fn is_connected(&self) -> bool {
        self.greeting.is_none()
    }

    /// Returns the event after which [`advance`](Self::advance) can go on.
    pub(crate) fn awaits(&self) -> (BorrowedFd<'_>, PollFlags) {
        let flags = if self.is_connected() {
            PollFlags::IN
        } else {
            PollFlags::OUT
        };
        (self.dialed.stream.as_fd(), flags)
    }
}

fn begin_to_connect(target: SocketAddr) -> io::Result<TcpStream> {
    let family = match target {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(family, SocketType::STREAM, flags, None)?;
    match connect(&socket, &target) {
        Ok(()) | Err(Errno::INPROGRESS | Errno::INTR) => Ok(socket.into()),
        Err(errno) => Err(errno.into()),
    }
}

fn is_connected(stream: &TcpStream) -> io::Result<bool> {
    sockopt::socket_error(stream)??;
    match stream.peer_addr() {
        Err(error) if error.kind() == ErrorKind::NotConnected => Ok(false),
        address => address.map(|_| true),
    }
}

/// Reads what has come of an answer, and adds it to `read`.
fn read_answer(
    channel: &mut dyn Channel,
    read: &mut Vec<u8>,
) -> Result<Option<Answer>, HandshakeError> {
    loop {
        let mut bytes = HEAD_BYTES;
        if let Some((head, body)) = read.split_first_chunk::<HEAD_BYTES>() {
            let (version, length) = answer_head(*head)?;
            if body.len() == length {
                let body = check_body(*head, body.to_vec())?;
                return Ok(Some(Answer::decode(version, body)?));
            }
            bytes += length;
        }
        // No byte behind the answer may be taken.
        let mut room = vec![0; bytes - read.len()];
        match channel.read(&mut room) {
            Ok(0) => return Err(HandshakeError::Io),
            Ok(count) => read.extend_from_slice(&room[..count]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
}
