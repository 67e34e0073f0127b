//! A link's writer thread, which dials the peer, writes queued frames and detects disconnection.

use std::collections::VecDeque;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use littleraft_core::Backoff;
use littleraft_core::message::MessageClass;
use rustix::event::PollFlags;

use crate::dial::dial;
use crate::hello::EndpointId;
use crate::keepalive::Keepalive;
use crate::link::{Connection, Link, Signals};
use crate::parallel_dial::DialError;
use crate::shared::Shared;
use crate::stream::Stream;
use crate::{Reason, Rejection, Side};

/// Runs until the link is stopped.
pub(crate) fn run(link: &Link, shared: &Shared) {
    let max_backoff = shared.options.max_backoff;
    let mut backoff = Backoff::new(shared.options.min_backoff, max_backoff);
    let mut last_endpoint = None;
    while wait_for_work(link, shared) {
        let started_at = Instant::now();
        let (error, delay) = match dial(link, shared) {
            Ok((connection, endpoint)) => {
                let made = Instant::now();
                last_endpoint = Some(endpoint);
                // Retransmissions take longer on a link whose handshake was slow.
                let timeout = shared.options.stall_timeout
                    + 2 * (made - started_at).min(shared.options.handshake_timeout);
                let served = serve(link, shared, connection, Keepalive::new(timeout));
                shared.count_dropped(link.disconnected());
                // A short-lived connection counts as a failure, to avoid a busy loop.
                if made.elapsed() > max_backoff {
                    backoff.reset();
                    (served.err(), Duration::ZERO)
                } else {
                    (served.err(), backoff.advance())
                }
            }
            Err(DialError::Unreachable(error)) => {
                shared.count_dropped(link.clear_queue());
                if last_endpoint.is_some_and(|endpoint| has_crashed(shared, endpoint, &error)) {
                    shared.handler.crashed(&link.address);
                }
                (Some(error), backoff.advance())
            }
            Err(DialError::Rejected(reason)) => {
                shared.count_dropped(link.clear_queue());
                reject(link, shared, reason.clone());
                (Some(io::Error::other(reason)), max_backoff)
            }
        };
        let Some(error) = error.filter(|_| !link.is_stopped()) else {
            return;
        };
        shared.handler.unreachable(&link.address, &error);
        if !pause(link, shared, jittered(delay)) {
            return;
        }
    }
}

/// Only a refused connection indicates a crash. A reset, a timeout or a failed lookup may be caused
/// by the network, and so may a refusal while the peer's own connections are open.
fn has_crashed(shared: &Shared, peer: EndpointId, error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ConnectionRefused && !shared.inbound.has_connection_from(peer)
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
        if link.class != MessageClass::Snapshot || !link.is_idle() {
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
        if left.is_zero() || signals.dial_now {
            return true;
        }
        if link.waker.wait(None, Some(left)).is_err() {
            return false;
        }
    }
}

fn report(link: &Link, shared: &Shared, signals: Signals) {
    if let Some(bytes) = signals.too_big {
        let limit = shared.options.max_frame_bytes;
        reject(link, shared, Reason::TooBig { bytes, limit });
    }
    if signals.lost {
        let error = io::Error::other("the send queue is full, or a message is too large");
        shared.handler.unreachable(&link.address, &error);
    }
}

fn reject(link: &Link, shared: &Shared, reason: Reason) {
    shared.reject(Rejection {
        side: Side::Dialing,
        address: link.address.clone(),
        reason,
    });
}

/// Writes queued frames until the connection fails or the link is stopped.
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
        if signals.stop {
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

/// Randomizes a delay by ±25%, so that the links to a restarted peer do not all dial at once.
fn jittered(delay: Duration) -> Duration {
    let random = RandomState::new().build_hasher().finish() % 1024;
    delay.mul_f64(0.75 + random as f64 / 2048.0)
}
