//! Checks each connection end to end.
//!
//! TCP's own timeouts are not enough, because a proxy acknowledges data that never reaches the
//! peer. The acceptor therefore sends a byte from time to time while it receives data, even in the
//! middle of a frame, so that a slow connection is not mistaken for a dead one. The dialer sends
//! empty frames to keep data flowing, and replaces a connection that stays silent.

use std::io::{self, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use crate::link::{Frame, Link};
use crate::stream::Stream;
use crate::{Options, frame};

/// The number of keepalives per timeout. Counting them instead of measuring the silence ensures
/// that a pause of this process closes no connection.
const KEEPALIVES: u32 = 5;

/// How often a reader that receives no data checks its deadlines.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The dialer's side of the check.
pub(crate) struct Keepalive {
    interval: Duration,
    next: Instant,
    unanswered: u32,
}

impl Keepalive {
    pub(crate) fn new(timeout: Duration) -> Self {
        let interval = timeout / KEEPALIVES;
        Self { interval, next: Instant::now() + interval, unanswered: 0 }
    }

    /// Reads the acceptor's acknowledgments, and sends a keepalive if one is due. Returns the time
    /// until the next one, or an error if the connection is dead.
    pub(crate) fn poll(&mut self, link: &Link, stream: &Stream) -> io::Result<Duration> {
        // The bytes have no meaning, so they need not be decrypted.
        match stream.try_read(&mut [0; 1024])? {
            Some(0) => return Err(io::Error::other("connection closed by peer")),
            Some(_) => self.unanswered = 0,
            None => {}
        }
        let now = Instant::now();
        if now >= self.next {
            self.unanswered += 1;
            if self.unanswered >= KEEPALIVES {
                stream.discard_unsent_data()?;
                let timeout = self.interval * KEEPALIVES;
                return Err(io::Error::other(format!(
                    "the peer has acknowledged no data for {timeout:.0?}"
                )));
            }
            self.next = now + self.interval;
            if link.is_idle() {
                link.send(Frame::new(frame::keepalive(), false))?;
            }
        }
        Ok(self.next - now)
    }
}

/// The acceptor's side of the check: a reader that acknowledges incoming data, and fails if the
/// dialer stays silent.
pub(crate) struct AcknowledgingReader<'a, C> {
    stream: &'a Stream,
    /// The plaintext view of `stream`.
    channel: C,
    interval: Duration,
    next: Instant,
    /// The sum of the read timeouts since the last data, and its limit.
    idle: Duration,
    max_idle: Duration,
}

impl<'a, C> AcknowledgingReader<'a, C> {
    pub(crate) fn new(stream: &'a Stream, channel: C, options: &Options) -> Self {
        let interval = options.stall_timeout / KEEPALIVES / 2;
        Self {
            stream,
            channel,
            interval,
            next: Instant::now() + interval,
            idle: Duration::ZERO,
            max_idle: 3 * options.idle_timeout,
        }
    }
}

impl<C: Read + Write> Read for AcknowledgingReader<'_, C> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.idle >= self.max_idle {
            return Err(ErrorKind::ConnectionAborted.into());
        }
        self.stream.set_deadline(Instant::now() + READ_TIMEOUT);
        let read = self.channel.read(buffer);
        let count = read.inspect_err(|_| self.idle += READ_TIMEOUT)?;
        self.idle = Duration::ZERO;
        let now = Instant::now();
        if count > 0 && now >= self.next {
            self.next = now + self.interval;
            // If the connection is broken, a later read fails, after the remaining data.
            let _ = self.channel.write_all(&[0]);
        }
        Ok(count)
    }
}
