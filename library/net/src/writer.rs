//! A link's writer thread, which dials the peer, writes queued frames and detects disconnection.

use std::collections::VecDeque;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{self, ErrorKind, IoSlice};
use std::net::TcpStream;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use littleraft_core::message::MessageClass;
use rustix::event::PollFlags;

use crate::Side;
use crate::dial::dial;
use crate::error::Failure;
use crate::hello::EndpointId;
use crate::keepalive::Keepalive;
use crate::link::{Connection, Link};
use crate::names::NameCheck;
use crate::shared::Shared;
use crate::stream::Stream;

/// The range of the backoff between the starts of two dials. It doubles with each failure.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// Runs until the link is stopped.
pub(crate) fn run(link: &Link, shared: &Shared) {
    let mut backoff = Duration::ZERO;
    let mut next_dial = Instant::now();
    let mut last_endpoint = None;
    let mut name_check = NameCheck::new();
    let mut replacement = None;
    while wait_for_dial(link, shared, next_dial) {
        let started_at = Instant::now();
        backoff = (2 * backoff).clamp(MIN_BACKOFF, MAX_BACKOFF);
        if replacement.is_none() {
            name_check = NameCheck::new();
        }
        let failure = match dial(link, shared, replacement.take()) {
            Ok((connection, endpoint)) => {
                last_endpoint = Some(endpoint);
                let dial_time = started_at.elapsed();
                let error = match serve(link, shared, connection, dial_time, &mut name_check) {
                    Ok(socket) => {
                        replacement = Some(socket);
                        io::Error::other("switching to another host of this name")
                    }
                    Err(error) => error,
                };
                link.clear_connection();
                // A short-lived connection counts as a failure, to avoid a busy loop.
                if started_at.elapsed() > MAX_BACKOFF {
                    backoff = Duration::ZERO;
                }
                Failure::Io(error)
            }
            Err(failure) => {
                link.clear_queue();
                failure
            }
        };
        if !link.is_stopped() {
            report(failure, &link.address, last_endpoint, shared);
        }
        next_dial = started_at + jittered(backoff);
    }
}

/// Waits until a connection is needed and the backoff has ended. Returns `false` if the link is
/// stopped.
fn wait_for_dial(link: &Link, shared: &Shared, mut backoff_end: Instant) -> bool {
    while !link.is_stopped() {
        if link.take_dial_now() {
            backoff_end = Instant::now();
        }
        // Snapshots are rare, so their connection is established on demand.
        let timeout = if link.class == MessageClass::Snapshot && link.is_idle() {
            Duration::MAX
        } else {
            backoff_end.saturating_duration_since(Instant::now())
        };
        if timeout.is_zero() {
            return true;
        }
        if let Err(error) = link.waker.wait([], timeout) {
            shared.handler.unreachable(&link.address, &error);
            thread::sleep(MIN_BACKOFF);
        }
    }
    false
}

/// Reports why there is no connection to `address`, where `peer` was last seen.
fn report(failure: Failure, address: &str, peer: Option<EndpointId>, shared: &Shared) {
    let error = match failure {
        Failure::Io(error) => error,
        Failure::Rejected(reason) => {
            shared.reject(Side::Dialing, address, reason.clone());
            io::Error::other(reason)
        }
    };
    // Only a refused connection indicates a crash. A reset, a timeout or a failed lookup may be
    // caused by the network, and so may a refusal while the peer's own connections are open.
    if error.kind() == ErrorKind::ConnectionRefused
        && peer.is_some_and(|peer| !shared.inbound.has_connection_from(peer))
    {
        shared.handler.crashed(address);
    }
    shared.handler.unreachable(address, &error);
}

/// Writes queued frames until the connection fails or the link is stopped, or returns the socket
/// that replaces the connection.
fn serve(
    link: &Link,
    shared: &Shared,
    connection: Connection,
    dial_time: Duration,
    name_check: &mut NameCheck,
) -> io::Result<TcpStream> {
    // Retransmissions take longer on a link whose handshake was slow.
    let slack = 2 * dial_time.min(shared.options.handshake_timeout);
    let mut keepalive = Keepalive::new(shared.options.stall_timeout + slack);
    let stream = Arc::clone(&connection.stream);
    let peer = stream.peer_addr()?;
    link.set_connection(connection);
    let mut batch = VecDeque::new();
    loop {
        link.take_batch(&mut batch)?;
        let timeout = keepalive.poll(link, &stream)?;
        let mut flags = PollFlags::IN;
        if !batch.is_empty() {
            if write(&stream, &mut batch)? > 0 {
                continue;
            }
            flags |= PollFlags::OUT;
        } else if let Some(socket) = name_check.poll(link, peer, shared) {
            return Ok(socket);
        }
        link.waker.wait([(stream.as_fd(), flags)], timeout)?;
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
