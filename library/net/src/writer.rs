//! A link's writer thread, which dials the peer, writes queued frames and detects disconnection.

use std::collections::VecDeque;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use little_raft_core::message::Class;
use rustix::event::PollFlags;

use crate::dial::{dial, query_others};
use crate::keepalive::Keepalive;
use crate::link::{Connection, Link, Signals};
use crate::parallel_dial::DialError;
use crate::shared::Shared;
use crate::stream::Stream;
use crate::{Options, Reason, Rejection, Side};

/// The number of failed dials between queries to other members for the peer's address.
const QUERY_EVERY: u32 = 10;

/// Runs until the link is stopped.
pub(crate) fn run(link: &Link, shared: &Shared) {
    let mut backoff = Backoff::new(&shared.options);
    while wait_for_work(link, shared) {
        let began = Instant::now();
        match dial(link, shared) {
            Ok(connection) => {
                let made = Instant::now();
                // Retransmissions take longer on a link whose handshake was slow.
                let timeout = shared.options.stall_timeout
                    + 2 * (made - began).min(shared.options.handshake_timeout);
                if let Err(error) = serve(link, shared, connection, Keepalive::new(timeout)) {
                    report_error(link, shared, &error);
                }
                shared.count_dropped(link.disconnected());
                backoff.ended_after(made.elapsed());
            }
            Err(error) => {
                shared.count_dropped(link.clear_queue());
                backoff.failed();
                match error {
                    DialError::Unreachable(_) if link.must_stop_dialing() => {}
                    DialError::Unreachable(error) => report_failed_dial(link, shared, &error),
                    DialError::Rejected(rejection) | DialError::Another(rejection) => {
                        backoff.rejected();
                        shared.reject(rejection);
                    }
                }
                if link.class == Class::Urgent && backoff.failures % QUERY_EVERY == 2 {
                    query_others(link, shared);
                }
                if backoff.next == backoff.max {
                    shared.remove_lost_guest(link.peer);
                }
            }
        }
        if link.is_stopped() {
            return;
        }
        shared.handler.unreachable(link.peer);
        if !pause(link, shared, backoff.next()) {
            return;
        }
    }
}

/// Only a refused connection indicates a crash. A reset, a timeout or a failed lookup may be caused
/// by the network, and so may a refusal while the peer's own connections are open.
fn report_failed_dial(link: &Link, shared: &Shared, error: &io::Error) {
    let is_refused = error.kind() == io::ErrorKind::ConnectionRefused;
    if is_refused && !shared.inbound.has_connection_from(link.peer) {
        shared.handler.crashed(link.peer);
    }
    report_error(link, shared, error);
}

/// A snapshot connection is not reported, because it is not replaced until it is needed again.
fn report_error(link: &Link, shared: &Shared, error: &io::Error) {
    if link.class != Class::Snapshot {
        shared.handler.disconnected(link.peer, error);
    }
}

/// Waits until a connection is needed. Snapshots are rare, so their connection is established on
/// demand. Returns `false` if the link is stopped.
fn wait_for_work(link: &Link, shared: &Shared) -> bool {
    loop {
        let signals = link.take_signals();
        report(link, shared, signals);
        if signals.stop {
            return false;
        }
        if link.class != Class::Snapshot || !link.is_idle() {
            return true;
        }
        if link.waker.wait(None, None).is_err() {
            return false;
        }
    }
}

/// Waits for the backoff to elapse or for a signal to dial immediately. Returns `false` if the link
/// is stopped.
fn pause(link: &Link, shared: &Shared, wait: Duration) -> bool {
    let end = Instant::now() + wait;
    loop {
        let signals = link.take_signals();
        report(link, shared, signals);
        if signals.stop {
            return false;
        }
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() || signals.dial_now || signals.redial {
            return true;
        }
        if link.waker.wait(None, Some(left)).is_err() {
            return false;
        }
    }
}

fn report(link: &Link, shared: &Shared, signals: Signals) {
    if let Some(bytes) = signals.too_big {
        shared.reject(Rejection {
            side: Side::Dialing,
            peer: Some(link.peer),
            address: "its address".into(),
            reason: Reason::TooBig {
                bytes,
                limit: shared.options.max_frame_bytes,
            },
        });
    }
    if signals.lost {
        shared.handler.unreachable(link.peer);
    }
}

/// Writes queued frames until the connection fails or is obsolete.
fn serve(
    link: &Link,
    shared: &Shared,
    connection: Connection,
    mut keepalive: Keepalive,
) -> io::Result<()> {
    let stream = Arc::clone(&connection.stream);
    link.connected(connection);
    let mut batch = VecDeque::new();
    loop {
        let signals = link.take(&mut batch);
        report(link, shared, signals);
        if signals.stop || signals.redial {
            return Ok(());
        }
        if signals.broken {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        let timeout = keepalive.poll(link, &stream)?;
        let mut flags = PollFlags::IN;
        if !batch.is_empty() {
            if write(&stream, &mut batch)? > 0 {
                continue;
            }
            flags |= PollFlags::OUT;
        }
        link.waker
            .wait(Some((stream.as_fd(), flags)), Some(timeout))?;
    }
}

/// Writes as much of `batch` as possible, removes the written bytes and returns their count.
fn write(stream: &Stream, batch: &mut VecDeque<Bytes>) -> io::Result<usize> {
    let slices: Vec<IoSlice<'_>> = batch.iter().map(|bytes| IoSlice::new(bytes)).collect();
    let total = stream.try_write(&slices)?;
    let mut written = total;
    while let Some(first) = batch.front_mut() {
        if written < first.len() {
            first.advance(written);
            break;
        }
        written -= first.len();
        batch.pop_front();
    }
    Ok(total)
}

/// The delay before the next dial.
struct Backoff {
    next: Duration,
    /// The number of failed dials since the last connection.
    failures: u32,
    min: Duration,
    max: Duration,
}

impl Backoff {
    fn new(options: &Options) -> Self {
        Self {
            next: Duration::ZERO,
            failures: 0,
            min: options.min_backoff,
            max: options.max_backoff,
        }
    }

    fn failed(&mut self) {
        self.failures = self.failures.wrapping_add(1);
        self.next = (self.next * 2).clamp(self.min, self.max);
    }

    fn rejected(&mut self) {
        self.next = self.max;
    }

    /// Updates the backoff after a connection is closed. A long-lived connection is replaced
    /// immediately, while a short-lived one counts as a failure to avoid a busy loop.
    fn ended_after(&mut self, life: Duration) {
        if life > self.max {
            (self.next, self.failures) = (Duration::ZERO, 0);
        } else {
            self.failed();
        }
    }

    fn next(&self) -> Duration {
        let random = RandomState::new().build_hasher().finish() % 1024;
        self.next.mul_f64(0.75 + random as f64 / 2048.0)
    }
}
