//! The dialing side of connections that carry requests, as opposed to Raft messages.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::Bytes;

use crate::frame::{self, End, Frames};
use crate::hello::{Greeting, HEAD_BYTES, HandshakeReply, Purpose, answer_head, check_body};
use crate::stream::Stream;
use crate::tls::Session;
use crate::{Options, Tls};

/// A connection for sending requests to a replica from outside the cluster.
pub struct Caller {
    dialed: Dialed,
    frames: Frames,
}

impl Caller {
    /// Connects to the replica at `address` (`host:port`). `tls` is required if the replicas use
    /// TLS.
    ///
    /// # Errors
    /// Fails if there is no response within `timeout` or the replica rejects the connection.
    pub fn dial(address: &str, timeout: Duration, tls: Option<&Tls>) -> io::Result<Self> {
        let dialed = Dialed::greet(address, timeout, tls)?;
        let frames = Frames::new(&Options::default());
        Ok(Self { dialed, frames })
    }

    /// Returns whether an idle connection is still open. A replica never sends unsolicited data, so
    /// any readable byte means that it is closing the connection.
    pub(crate) fn is_open(&self) -> bool {
        self.dialed.stream.is_idle()
    }

    /// Sends a request and returns the replica's response.
    ///
    /// # Errors
    /// Fails if the connection breaks or no data arrives for `timeout`. In that case the replica
    /// may have executed the request, and the connection is no longer usable.
    pub fn call(&mut self, request: &[u8], timeout: Duration) -> io::Result<Bytes> {
        self.dialed.stream.set_read_timeout(timeout);
        self.dialed.stream.set_write_timeout(timeout);
        let frames = &mut self.frames;
        self.dialed.with_channel(|channel| {
            channel.write_all(&frame::wrap(request))?;
            frames.next(&mut Once(channel)).map_err(|end| match end {
                End::Closed => io::Error::new(ErrorKind::TimedOut, "no response received"),
                End::Fault(reason) => io::Error::other(reason),
            })
        })
    }
}

/// A reader that treats a timeout as the end of the connection, so that the read is not retried.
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

/// The byte stream of a connection, encrypted if TLS is configured.
pub(crate) trait Channel: Read + Write {}
impl<T: Read + Write> Channel for T {}

/// A connection to a replica.
pub(crate) struct Dialed {
    pub stream: Stream,
    pub session: Option<Session>,
}

impl Dialed {
    /// Connects to the replica at `address` (`host:port`) and performs the handshake.
    fn greet(address: &str, timeout: Duration, tls: Option<&Tls>) -> io::Result<Self> {
        let mut error = io::Error::new(ErrorKind::NotFound, "host name resolved to no addresses");
        for target in address.to_socket_addrs()? {
            // Create the TLS session first, because the first bytes must be sent immediately after
            // connecting.
            let session = tls.map(|tls| tls.dial(address)).transpose()?;
            let dialed = TcpStream::connect_timeout(&target, timeout).and_then(|stream| {
                let stream = Stream::new(stream)?;
                stream.set_read_timeout(timeout);
                stream.set_write_timeout(timeout);
                let mut dialed = Self { stream, session };
                let answer = dialed.with_channel(exchange)?;
                Ok((answer, dialed))
            });
            match dialed {
                Ok((HandshakeReply::Welcome(_), dialed)) => return Ok(dialed),
                Ok((HandshakeReply::Rejected(text), _)) => {
                    return Err(io::Error::other(text));
                }
                Err(other) => error = other,
            }
        }
        Err(error)
    }

    pub(crate) fn with_channel<T>(&mut self, action: impl FnOnce(&mut dyn Channel) -> T) -> T {
        match &mut self.session {
            None => action(&mut &self.stream),
            Some(session) => action(&mut session.over(&self.stream)),
        }
    }
}

fn exchange(channel: &mut dyn Channel) -> io::Result<HandshakeReply> {
    let greeting = Greeting {
        endpoint: 0,
        purpose: Purpose::Call,
    };
    channel.write_all(&greeting.encode())?;
    let mut head = [0; HEAD_BYTES];
    channel.read_exact(&mut head).map_err(|error| {
        let text = "connection closed during the handshake; the remote side either requires TLS \
                    or is not a replica";
        match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => {
                io::Error::new(error.kind(), text)
            }
            _ => error,
        }
    })?;
    let (version, length) = answer_head(head).map_err(io::Error::other)?;
    let mut body = vec![0; length];
    channel.read_exact(&mut body)?;
    let body = check_body(head, body).map_err(io::Error::other)?;
    HandshakeReply::decode(version, body).map_err(io::Error::other)
}
