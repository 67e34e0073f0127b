//! Attempts to reach a replica, beside each other.
//!
//! A handshake can fall silent for ever although the replica is well: the link was down for a moment, or a firewall between them has
//! lost a part of it. TCP notices that late or never. So another attempt begins beside those that are silent, and the first one
//! that is accepted counts. If a name stands for several addresses, they take turns.

use std::io;
use std::mem;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::attempt::{Attempt, HandshakeError};
use crate::hello::{Answer, Greeting};
use crate::link::Link;
use crate::shared::Shared;
use crate::{Options, Reason, Refusal, Side};

/// The reason why no connection was made.
#[derive(Debug)]
pub(crate) enum DialError {
    /// Nobody answered, or the link stopped dialing.
    Unreachable,
    /// The replica there refused the connection.
    Refused(Refusal),
    /// The replica there is not the wanted one.
    Another(Refusal),
}

impl From<io::Error> for DialError {
    fn from(_: io::Error) -> Self {
        Self::Unreachable
    }
}

/// The time for all attempts together.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// The time until one of them is connected.
    pub connect: Duration,
    /// The time until a handshake is done.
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

pub(crate) struct Race<'a> {
    link: &'a Link,
    shared: &'a Shared,
    greeting: &'a Greeting,
    /// The name that is dialed, and the addresses that it stands for.
    name: &'a str,
    targets: Vec<SocketAddr>,
    /// The attempts under way, the oldest first.
    attempts: Vec<Attempt>,
    /// The number of attempts that have begun.
    begun: usize,
    /// The time at which the next attempt begins beside these, and the wait after it.
    next: Instant,
    interval: Duration,
    /// The error of the first attempt that was answered, if any was.
    error: DialError,
}

impl<'a> Race<'a> {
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
            begun: 0,
            next: Instant::now(),
            interval: shared.options.attempt_interval,
            error: DialError::Unreachable,
        }
    }

    /// Returns the first attempt whose answer `accept` takes.
    pub(crate) fn run(
        mut self,
        limits: Limits,
        accept: impl Fn(Answer) -> Result<(), HandshakeError>,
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
                return Err(DialError::Unreachable);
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

    /// Returns the time of the next attempt, if there is to be one.
    fn next(&self) -> Option<Instant> {
        let is_answered = !matches!(self.error, DialError::Unreachable);
        match (self.attempts.is_empty(), self.begun < self.targets.len()) {
            (true, true) => Some(Instant::now()),
            (true, false) => None,
            (false, false) if is_answered => None,
            (false, _) => Some(self.next),
        }
    }

    fn begin(&mut self) {
        let target = self.targets[self.begun % self.targets.len()];
        self.begun += 1;
        self.next = Instant::now() + self.interval;
        self.interval = (self.interval * 2).min(self.shared.options.max_backoff);
        match Attempt::begin(target, self.name, self.greeting, self.shared) {
            Ok(attempt) => self.attempts.push(attempt),
            Err(error) => self.failed(target, error),
        }
    }

    /// Lets all attempts go on as far as they can. Returns the first one that is accepted.
    fn advance(
        &mut self,
        accept: impl Fn(Answer) -> Result<(), HandshakeError>,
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
        if matches!(self.error, DialError::Unreachable) {
            self.error = match error {
                HandshakeError::Io => DialError::Unreachable,
                HandshakeError::Refused(reason) => DialError::Refused(self.refusal(target, reason)),
                HandshakeError::Another(text) => {
                    DialError::Another(self.refusal(target, Reason::ByPeer(text)))
                }
            };
        }
    }

    fn refusal(&self, target: SocketAddr, reason: Reason) -> Refusal {
        Refusal {
            side: Side::Dialing,
            peer: Some(self.link.peer),
            address: target.to_string(),
            reason,
        }
    }

    fn connected(&self) -> Option<&Attempt> {
        self.attempts.iter().find(|attempt| attempt.is_connected())
    }

    /// Returns the error after the time is over.
    fn given_up(self) -> DialError {
        match (&self.error, self.connected()) {
            (DialError::Unreachable, Some(silent)) => {
                DialError::Refused(self.refusal(silent.target, Reason::Unfinished))
            }
            _ => self.error,
        }
    }

    /// Waits until an attempt can go on, the next one is due, or the time is over.
    fn wait(&self, end: Instant) -> io::Result<()> {
        let until = self.next().map_or(end, |next| next.min(end));
        let left = until.saturating_duration_since(Instant::now());
        let awaited = self.attempts.iter().map(Attempt::awaits);
        self.link.waker.wait(awaited, Some(left)).map(drop)
    }
}
