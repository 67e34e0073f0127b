//! Concurrent attempts to connect to a replica.
//!
//! A handshake with a healthy replica can stall indefinitely if the network was briefly down or a
//! firewall dropped some of its packets. TCP detects this late or never, so new attempts are
//! started alongside the stalled ones, and the first to be accepted wins. If a name resolves to
//! several addresses, they are tried in round-robin order.

use std::io::{self, ErrorKind};
use std::mem;
use std::net::SocketAddr;
use std::time::Instant;

use littleraft_core::Backoff;

use crate::Reason;
use crate::attempt::{Attempt, HandshakeError};
use crate::hello::{EndpointId, HandshakeReply};
use crate::link::{Connection, Link};
use crate::shared::Shared;

/// The reason why no connection was established.
#[derive(Debug)]
pub(crate) enum DialError {
    /// No replica responded, or the link stopped dialing.
    Unreachable(io::Error),
    /// Either side rejected the other.
    Rejected(Reason),
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        Self::Unreachable(error)
    }
}

pub(crate) struct ParallelDial<'a> {
    link: &'a Link,
    shared: &'a Shared,
    /// The addresses that the link's address resolves to.
    targets: Vec<SocketAddr>,
    /// The attempts in progress, oldest first.
    attempts: Vec<Attempt>,
    /// The number of attempts started so far.
    started: usize,
    /// The start time of the next concurrent attempt.
    next: Instant,
    intervals: Backoff,
    /// The error of the first attempt that received a response, if any.
    error: DialError,
}

impl<'a> ParallelDial<'a> {
    pub(crate) fn new(link: &'a Link, shared: &'a Shared, targets: Vec<SocketAddr>) -> Self {
        Self {
            link,
            shared,
            targets,
            attempts: Vec::new(),
            started: 0,
            next: Instant::now(),
            intervals: Backoff::new(shared.options.attempt_interval, shared.options.max_backoff),
            error: DialError::Unreachable(ErrorKind::AddrNotAvailable.into()),
        }
    }

    /// Returns the first connection that is accepted, and the endpoint that has accepted it.
    pub(crate) fn run(mut self) -> Result<(Connection, EndpointId), DialError> {
        let begin = Instant::now();
        loop {
            if self.next().is_some_and(|next| next <= Instant::now()) {
                self.begin();
            }
            if let Some(accepted) = self.advance() {
                return Ok(accepted);
            }
            if self.attempts.is_empty() {
                match self.next() {
                    Some(_) => continue,
                    None => return Err(self.error),
                }
            }
            if self.link.is_stopped() {
                return Err(DialError::Unreachable(ErrorKind::Interrupted.into()));
            }
            let limit = match self.connected() {
                Some(_) => self.shared.options.handshake_timeout,
                None => self.shared.options.connect_timeout,
            };
            let end = begin + limit;
            if end <= Instant::now() {
                return Err(self.given_up());
            }
            self.wait(end)?;
        }
    }

    /// Returns the start time of the next attempt, if any.
    fn next(&self) -> Option<Instant> {
        let is_answered = !matches!(self.error, DialError::Unreachable(_));
        match (self.attempts.is_empty(), self.started < self.targets.len()) {
            (true, true) => Some(Instant::now()),
            (true, false) => None,
            (false, false) if is_answered => None,
            (false, _) => Some(self.next),
        }
    }

    fn begin(&mut self) {
        let target = self.targets[self.started % self.targets.len()];
        self.started += 1;
        self.next = Instant::now() + self.intervals.advance();
        match Attempt::begin(target, self.link, self.shared) {
            Ok(attempt) => self.attempts.push(attempt),
            Err(error) => self.failed(error),
        }
    }

    /// Advances all attempts and returns the first connection that is accepted.
    fn advance(&mut self) -> Option<(Connection, EndpointId)> {
        for mut attempt in mem::take(&mut self.attempts) {
            match attempt.advance() {
                Ok(Some(HandshakeReply::Welcome(endpoint))) => {
                    return Some((attempt.connection, endpoint));
                }
                Ok(Some(HandshakeReply::Rejected(text))) => {
                    self.failed(Reason::ByPeer(text).into())
                }
                Ok(None) => self.attempts.push(attempt),
                Err(error) => self.failed(error),
            }
        }
        None
    }

    fn failed(&mut self, error: HandshakeError) {
        if matches!(self.error, DialError::Unreachable(_)) {
            self.error = match error {
                HandshakeError::Io(kind) => DialError::Unreachable(kind.into()),
                HandshakeError::Rejected(reason) => DialError::Rejected(reason),
            };
        }
    }

    fn connected(&self) -> Option<&Attempt> {
        self.attempts.iter().find(|attempt| attempt.is_connected())
    }

    /// Returns the error to report after a timeout.
    fn given_up(self) -> DialError {
        match (&self.error, self.connected()) {
            (DialError::Unreachable(_), None) => DialError::Unreachable(ErrorKind::TimedOut.into()),
            (DialError::Unreachable(_), Some(_)) => DialError::Rejected(Reason::Unfinished),
            _ => self.error,
        }
    }

    /// Waits until an attempt can make progress, the next attempt is due, or `end` is reached.
    fn wait(&self, end: Instant) -> io::Result<()> {
        let until = self.next().map_or(end, |next| next.min(end));
        let left = until.saturating_duration_since(Instant::now());
        let awaited = self.attempts.iter().map(Attempt::awaits);
        self.link.waker.wait(awaited, Some(left)).map(drop)
    }
}
