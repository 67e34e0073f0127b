//! Concurrent attempts to connect to a replica.
//!
//! A handshake with a healthy replica can stall indefinitely if the network was briefly down or a
//! firewall dropped some of its packets. TCP detects this late or never, so new attempts are
//! started alongside the stalled ones, and the first to be accepted wins. If a name resolves to
//! several addresses, they are tried in round-robin order.

use std::io::{self, ErrorKind};
use std::mem;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::attempt::{Attempt, HandshakeError};
use crate::hello::{Greeting, HandshakeReply};
use crate::link::Link;
use crate::shared::Shared;
use crate::{Options, Reason, Rejection, Side};

/// The reason why no connection was established.
#[derive(Debug)]
pub(crate) enum DialError {
    /// No replica responded, or the link stopped dialing.
    Unreachable(io::Error),
    /// The remote replica rejected the connection.
    Rejected(Rejection),
    /// The remote replica is not the expected one.
    Another(Rejection),
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        Self::Unreachable(error)
    }
}

/// Timeouts that apply to all attempts together.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// The timeout for any attempt to connect.
    pub connect: Duration,
    /// The timeout for any attempt to complete the handshake.
    pub handshake: Duration,
}

impl From<&Options> for Limits {
    fn from(options: &Options) -> Self {
        Self {
            connect: options.connect_timeout,
            handshake: options.handshake_timeout,
        }
    }
}

pub(crate) struct ParallelDial<'a> {
    link: &'a Link,
    shared: &'a Shared,
    greeting: &'a Greeting,
    /// The dialed name, which resolves to `targets`.
    name: &'a str,
    targets: Vec<SocketAddr>,
    /// The attempts in progress, oldest first.
    attempts: Vec<Attempt>,
    /// The number of attempts started so far.
    started: usize,
    /// The start time of the next concurrent attempt. The one after it follows `interval` later.
    next: Instant,
    interval: Duration,
    /// The error of the first attempt that received a response, if any.
    error: DialError,
}

impl<'a> ParallelDial<'a> {
    pub(crate) fn new(
        link: &'a Link,
        shared: &'a Shared,
        greeting: &'a Greeting,
        name: &'a str,
        targets: Vec<SocketAddr>,
    ) -> Self {
        Self {
            link,
            shared,
            greeting,
            name,
            targets,
            attempts: Vec::new(),
            started: 0,
            next: Instant::now(),
            interval: shared.options.attempt_interval,
            error: DialError::Unreachable(ErrorKind::AddrNotAvailable.into()),
        }
    }

    /// Returns the first attempt whose answer passes `accept`.
    pub(crate) fn run(
        mut self,
        limits: Limits,
        accept: impl Fn(HandshakeReply) -> Result<(), HandshakeError>,
    ) -> Result<Attempt, DialError> {
        let begin = Instant::now();
        loop {
            if self.next().is_some_and(|next| next <= Instant::now()) {
                self.begin();
            }
            if let Some(accepted) = self.advance(&accept) {
                return Ok(accepted);
            }
            if self.attempts.is_empty() {
                match self.next() {
                    Some(_) => continue,
                    None => return Err(self.error),
                }
            }
            if self.link.must_stop_dialing() {
                return Err(DialError::Unreachable(ErrorKind::Interrupted.into()));
            }
            let limit = match self.connected() {
                Some(_) => limits.handshake,
                None => limits.connect,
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
        self.next = Instant::now() + self.interval;
        self.interval = (self.interval * 2).min(self.shared.options.max_backoff);
        match Attempt::begin(target, self.name, self.greeting, self.shared) {
            Ok(attempt) => self.attempts.push(attempt),
            Err(error) => self.failed(target, error),
        }
    }

    /// Advances all attempts and returns the first one that is accepted.
    fn advance(
        &mut self,
        accept: impl Fn(HandshakeReply) -> Result<(), HandshakeError>,
    ) -> Option<Attempt> {
        for mut attempt in mem::take(&mut self.attempts) {
            let answer = attempt.advance();
            match answer.and_then(|answer| answer.map(&accept).transpose()) {
                Ok(Some(())) => return Some(attempt),
                Ok(None) => self.attempts.push(attempt),
                Err(error) => self.failed(attempt.target, error),
            }
        }
        None
    }

    fn failed(&mut self, target: SocketAddr, error: HandshakeError) {
        if matches!(self.error, DialError::Unreachable(_)) {
            self.error = match error {
                HandshakeError::Io(kind) => DialError::Unreachable(kind.into()),
                HandshakeError::Rejected(reason) => {
                    DialError::Rejected(self.rejection(target, reason))
                }
                HandshakeError::Another(text) => {
                    DialError::Another(self.rejection(target, Reason::ByPeer(text)))
                }
            };
        }
    }

    fn rejection(&self, target: SocketAddr, reason: Reason) -> Rejection {
        Rejection {
            side: Side::Dialing,
            peer: Some(self.link.peer),
            address: target.to_string(),
            reason,
        }
    }

    fn connected(&self) -> Option<&Attempt> {
        self.attempts.iter().find(|attempt| attempt.is_connected())
    }

    /// Returns the error to report after a timeout.
    fn given_up(self) -> DialError {
        match (&self.error, self.connected()) {
            (DialError::Unreachable(_), None) => DialError::Unreachable(ErrorKind::TimedOut.into()),
            (DialError::Unreachable(_), Some(silent)) => {
                DialError::Rejected(self.rejection(silent.target, Reason::Unfinished))
            }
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
