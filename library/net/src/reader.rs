//! The thread of an accepted connection, which performs the handshake and then reads frames until
//! the connection is closed.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use little_raft_core::{Codec, Message, ReplicaId};

use crate::frame::{self, End, Frames};
use crate::handshakes::Handshake;
use crate::hello::{
    Greeting, HEAD_BYTES, HandshakeReply, Purpose, check_body, check_version, greeting_head,
};
use crate::keepalive::Acknowledging;
use crate::link::Link;
use crate::shared::{Shared, lock};
use crate::stream::Stream;
use crate::tls::TLS_ERROR;
use crate::{Reason, Rejection, Side};

/// How often a reader checks the deadline while waiting for the rest of a frame.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads until either side closes the connection or the peer violates the protocol.
pub(crate) fn run(number: u64, socket: &Handshake, shared: &Arc<Shared>, deadline: Instant) {
    let _end = EndOnDrop { number, shared };
    let Some(tls) = &shared.tls else {
        return handle_connection(number, socket, socket, shared, deadline);
    };
    match tls.accept(socket.stream(), socket, deadline) {
        Ok(channel) => handle_connection(number, socket, channel, shared, deadline),
        Err(error) => {
            if let End::Fault(reason) = end_of(&error) {
                reject(socket.stream(), shared, None, reason);
            }
        }
    }
}

/// Performs the handshake and reads frames. All I/O goes through `channel`, which wraps `socket`.
fn handle_connection(
    number: u64,
    socket: &Handshake,
    mut channel: impl Read + Write,
    shared: &Arc<Shared>,
    deadline: Instant,
) {
    let stream = socket.stream();
    let greeted = handshake(stream, &mut channel, shared, deadline);
    // From now on, a long-lived connection counts against the peer or caller limit instead of the
    // handshake limit.
    if greeted
        .as_ref()
        .is_ok_and(|it| it.purpose != Purpose::Identify)
    {
        socket.end();
    }
    match greeted.map(|greeting| (greeting.purpose, greeting)) {
        Ok((Purpose::Identify, _)) => drop(welcome(stream, &mut channel, shared)),
        Ok((Purpose::Call, _))
            if shared.inbound.greeted_by_unknown_peer(number) > shared.options.max_callers =>
        {
            let limit = shared.options.max_callers;
            let text = format!("too many client connections (limit: {limit}); try another replica");
            drop(channel.write_all(&HandshakeReply::Rejected(text).encode()));
        }
        Ok((Purpose::Call, _)) => answer_calls(stream, channel, shared),
        Ok((Purpose::Carry(class), greeting)) => {
            let inbound = &shared.inbound;
            if let Some(other) = inbound.handshake_done(number, &greeting.who, class) {
                let peer = Some(greeting.who.replica);
                reject(stream, shared, peer, Reason::Copied { other });
            }
            serve(number, stream, channel, shared, &greeting);
        }
        Err((peer, End::Fault(reason))) => {
            let answer = match reason {
                Reason::OtherReplica { .. } => HandshakeReply::Another(reason.to_string()),
                _ => HandshakeReply::Rejected(reason.to_string()),
            };
            if reason != Reason::Foreign {
                let _ = channel.write_all(&answer.encode());
            }
            reject(stream, shared, peer, reason);
        }
        Err((_, End::Closed)) => {}
    }
}

/// Completes the handshake with a peer and reads its messages.
fn serve(
    number: u64,
    stream: &Stream,
    mut channel: impl Read + Write,
    shared: &Arc<Shared>,
    greeting: &Greeting,
) {
    let peer = greeting.who.replica;
    // Record the address before answering, so that if two members have moved and connect at the
    // same time, at least one learns the other's address.
    shared.record_address(greeting);
    if !welcome(stream, &mut channel, shared) {
        return;
    }
    let dial_now = || shared.peer(peer).map(|links| links.each(Link::dial_now));
    dial_now();
    let mut channel = Acknowledging::new(channel, shared.options.stall_timeout);
    if let End::Fault(reason) = read_frames(number, &mut channel, shared, peer) {
        shared.faults.fetch_add(1, Ordering::Relaxed);
        reject(stream, shared, Some(peer), reason);
    }
    // The next dial shows whether the peer has crashed.
    shared.inbound.ended(number);
    dial_now();
}

/// Serves the requests on a connection sequentially.
fn answer_calls(stream: &Stream, mut channel: impl Read + Write, shared: &Shared) {
    if !welcome(stream, &mut channel, shared) {
        return;
    }
    let mut frames = Frames::new(&shared.options);
    let fault = loop {
        match frames.next(&mut channel) {
            Ok(request) => {
                let reply = shared.handler.call(request);
                let reply = reply.map(|reply| channel.write_all(&frame::wrap(&reply)));
                if !matches!(reply, Some(Ok(()))) {
                    return;
                }
            }
            Err(End::Fault(reason)) => break reason,
            Err(End::Closed) => return,
        }
    };
    shared.faults.fetch_add(1, Ordering::Relaxed);
    reject(stream, shared, None, fault);
}

struct EndOnDrop<'a> {
    number: u64,
    shared: &'a Shared,
}

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.shared.inbound.ended(self.number);
    }
}

fn reject(stream: &Stream, shared: &Shared, peer: Option<ReplicaId>, reason: Reason) {
    let address = stream.peer_addr();
    shared.reject(Rejection {
        side: Side::Accepting,
        peer,
        address: address.map_or_else(|| "a closed connection".into(), |it| it.to_string()),
        reason,
    });
}

fn welcome(stream: &Stream, channel: &mut impl Write, shared: &Shared) -> bool {
    let reports = lock(&shared.addresses).reports();
    let answer = HandshakeReply::Welcome(shared.me, reports);
    stream.set_read_timeout(READ_TIMEOUT);
    channel.write_all(&answer.encode()).is_ok()
}

fn read_frames(number: u64, channel: &mut impl Read, shared: &Shared, peer: ReplicaId) -> End {
    let mut frames = Frames::new(&shared.options);
    let mut is_used = false;
    loop {
        let message = match frames.next(channel) {
            Ok(keepalive) if keepalive.is_empty() => {
                shared.inbound.is_used(number);
                continue;
            }
            Ok(payload) => {
                let bytes = frame::HEADER_BYTES + payload.len();
                shared.handler.received(peer, bytes);
                Message::from_bytes(payload)
            }
            Err(end) => return end,
        };
        match message {
            Ok(message) if is_between(&message, peer, shared) => {
                if !is_used {
                    is_used = true;
                    shared.inbound.is_used(number);
                }
                shared.handler.deliver(message);
            }
            Ok(Message { from, to, .. }) => return End::Fault(Reason::Astray { from, to }),
            Err(error) => return End::Fault(Reason::Undecodable(error)),
        }
    }
}

/// Returns whether the message's cluster, sender and recipient match the handshake. Misdirected
/// messages must not be delivered.
fn is_between(message: &Message, peer: ReplicaId, shared: &Shared) -> bool {
    let me = &shared.me;
    message.cluster == me.cluster && message.from == peer && message.to == me.replica
}

fn handshake(
    stream: &Stream,
    channel: &mut impl Read,
    shared: &Arc<Shared>,
    deadline: Instant,
) -> Result<Greeting, (Option<ReplicaId>, End)> {
    let greeting = read_greeting(stream, channel, deadline).map_err(|end| (None, end))?;
    let is_member = |id| shared.peer(id).is_some();
    if !matches!(greeting.purpose, Purpose::Carry(_)) {
        return Ok(greeting);
    }
    match greeting.reason_to_reject(&shared.me, is_member) {
        None => Ok(greeting),
        Some(Reason::NotMember { .. }) if is_guest(&greeting, shared) => Ok(greeting),
        Some(reason) => {
            let is_for_us = greeting.wanted == shared.me.replica && !greeting.address.is_empty();
            if is_for_us && matches!(reason, Reason::OtherCluster { .. }) {
                shared.handler.foreign_peer(&greeting.address);
            }
            Err((Some(greeting.who.replica), End::Fault(reason)))
        }
    }
}

/// Admits the dialer as a guest if it advertises an address, which only members do.
fn is_guest(greeting: &Greeting, shared: &Arc<Shared>) -> bool {
    !greeting.address.is_empty() && shared.set_guest(greeting).is_ok()
}

fn read_greeting(
    stream: &Stream,
    channel: &mut impl Read,
    deadline: Instant,
) -> Result<Greeting, End> {
    let mut head = [0; HEAD_BYTES];
    read_exact(stream, channel, &mut head, deadline)?;
    let (version, length) = greeting_head(head).map_err(End::Fault)?;
    let mut body = vec![0; length];
    read_exact(stream, channel, &mut body, deadline)?;
    check_version(version)
        .and_then(|()| check_body(head, body))
        .and_then(Greeting::decode)
        .map_err(End::Fault)
}

fn read_exact(
    stream: &Stream,
    channel: &mut impl Read,
    mut room: &mut [u8],
    deadline: Instant,
) -> Result<(), End> {
    let mut has_data = false;
    while !room.is_empty() {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(End::Fault(Reason::Unfinished));
        }
        stream.set_read_timeout(left);
        match channel.read(room) {
            // A connection that closes without sending data is only a port probe.
            Ok(0) if has_data => return Err(End::Fault(Reason::Unfinished)),
            Ok(0) => return Err(End::Closed),
            Ok(count) => {
                has_data = true;
                room = &mut room[count..];
            }
            Err(error) if is_temporary(&error) => {}
            Err(error) => return Err(end_of(&error)),
        }
    }
    Ok(())
}

/// Classifies an I/O error as a protocol fault or a closed connection.
fn end_of(error: &io::Error) -> End {
    match error.kind() {
        TLS_ERROR => End::Fault(Reason::Tls(error.to_string())),
        _ if is_temporary(error) => End::Fault(Reason::Unfinished),
        _ => End::Closed,
    }
}

fn is_temporary(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
    )
}
