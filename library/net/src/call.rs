//! The dialing side of all connections but those between peers: of a replica that asks, and of a program outside of the group.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::ReplicaId;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use crate::dial::set_socket_options;
use crate::frame::{self, End, Frames};
use crate::hello::{Answer, Greeting, HEAD_BYTES, Purpose, answer_head, check_body};
use crate::tls::Session;
use crate::{Hello, Options, Tls};

/// The connection of a program outside of the group to a replica.
pub struct Caller {
    dialed: Dialed,
    frames: Frames,
}

impl Caller {
    /// Connects to the replica at `address`, a `host:port`. If the replicas speak TLS, it needs certificates.
    ///
    /// # Errors
    /// If nobody answers within `timeout`, or the replica refuses the connection.
    pub fn dial(address: &str, timeout: Duration, tls: Option<&Tls>) -> io::Result<Self> {
        let greeting = Greeting::of_unknown_peer(ReplicaId(0), Purpose::Call);
        let (_, dialed) = Dialed::greet(&greeting, address, timeout, tls)?;
        let frames = Frames::new(&Options::default());
        Ok(Self { dialed, frames })
    }

    /// Returns whether an idle connection is still open. A replica sends nothing unrequested, so
    /// any readable byte is the start of its shutdown.
    pub(crate) fn is_open(&self) -> bool {
        let flags = RecvFlags::PEEK | RecvFlags::DONTWAIT;
        matches!(
            recv(&self.dialed.stream, &mut [0; 1], flags),
            Err(Errno::WOULDBLOCK)
        )
    }

    /// Sends a request, and returns the replica's reply.
    ///
    /// # Errors
    /// If the connection breaks, or nothing comes for as long as `timeout`. The replica may have done what was asked, and this
    /// connection can't be used any more.
    pub fn call(&mut self, request: &[u8], timeout: Duration) -> io::Result<Bytes> {
        self.dialed.stream.set_read_timeout(Some(timeout))?;
        self.dialed.stream.set_write_timeout(Some(timeout))?;
        let frames = &mut self.frames;
        self.dialed.talk(|channel| {
            channel.write_all(&frame::wrap(request))?;
            frames.next(&mut Once(channel)).map_err(|end| match end {
                End::Closed => io::Error::new(ErrorKind::TimedOut, "no reply came"),
                End::Fault(reason) => io::Error::other(reason),
            })
        })
    }
}

/// Reads that end a connection when they take too long, in place of being tried again.
struct Once<'a>(&'a mut dyn Channel);

impl Read for Once<'_> {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        let is_late =
            |error: &io::Error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut);
        match self.0.read(room) {
            Err(error) if is_late(&error) => Err(ErrorKind::ConnectionAborted.into()),
            outcome => outcome,
        }
    }
}

/// The bytes of a connection, under TLS if there are certificates.
pub(crate) trait Channel: Read + Write {}
impl<T: Read + Write> Channel for T {}

/// A connection to a replica.
pub(crate) struct Dialed {
    pub stream: TcpStream,
    pub session: Option<Session>,
}

impl Dialed {
    /// Greets the replica at `address`, a `host:port`.
    pub(crate) fn greet(
        greeting: &Greeting,
        address: &str,
        timeout: Duration,
        tls: Option<&Tls>,
    ) -> io::Result<(Hello, Self)> {
        let mut error = io::Error::new(ErrorKind::NotFound, "the name has no address");
        for target in address.to_socket_addrs()? {
            // This comes first, because the first bytes must follow the connection at once.
            let session = tls.map(|tls| tls.dial(address)).transpose()?;
            let dialed = TcpStream::connect_timeout(&target, timeout).and_then(|stream| {
                set_socket_options(&stream)?;
                stream.set_read_timeout(Some(timeout))?;
                let mut dialed = Self { stream, session };
                let answer = dialed.talk(|channel| exchange(greeting, channel))?;
                Ok((answer, dialed))
            });
            match dialed {
                Ok((Answer::Welcome(hello, _), dialed)) => return Ok((hello, dialed)),
                Ok((Answer::Refused(text) | Answer::Another(text), _)) => {
                    return Err(io::Error::other(text));
                }
                Err(other) => error = other,
            }
        }
        Err(error)
    }

    pub(crate) fn talk<T>(&mut self, talk: impl FnOnce(&mut dyn Channel) -> T) -> T {
        match &mut self.session {
            None => talk(&mut &self.stream),
            Some(session) => talk(&mut session.over(&self.stream)),
        }
    }
}

fn exchange(greeting: &Greeting, channel: &mut dyn Channel) -> io::Result<Answer> {
    channel.write_all(&greeting.encode())?;
    let mut head = [0; HEAD_BYTES];
    channel.read_exact(&mut head).map_err(|error| {
        let text = "it ended the connection; either it speaks TLS and this side does not, or it is no replica";
        match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => io::Error::new(error.kind(), text),
            _ => error,
        }
    })?;
    let (version, length) = answer_head(head).map_err(io::Error::other)?;
    let mut body = vec![0; length];
    channel.read_exact(&mut body)?;
    let body = check_body(head, body).map_err(io::Error::other)?;
    Answer::decode(version, body).map_err(io::Error::other)
}
