//! The thread of an accepted connection: it does the handshake, then reads frames until the connection ends.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use little_raft_core::{Codec, Message, ReplicaId};

use crate::frame::{self, End, Frames};
use crate::handshakes::Handshake;
use crate::hello::{
    Answer, Greeting, HEAD_BYTES, Purpose, check_body, check_version, greeting_head,
};
use crate::link::Link;
use crate::shared::{Shared, lock};
use crate::tls::TLS_ERROR;
use crate::{Reason, Refusal, Side};

/// The interval at which a reader that waits for the rest of a frame checks the time.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads until the connection ends, this side closes it, or the peer breaks the protocol.
pub(crate) fn run(number: u64, socket: &Handshake, shared: &Arc<Shared>, deadline: Instant) {
    let _end = EndOnDrop { number, shared };
    let Some(tls) = &shared.tls else {
        return talk(number, socket, socket, shared, deadline);
    };
    match tls.accept(socket.stream(), socket, deadline) {
        Ok(channel) => talk(number, socket, channel, shared, deadline),
        Err(error) => {
            if let End::Fault(reason) = end_of(&error) {
                refuse(socket.stream(), shared, None, reason);
            }
        }
    }
}

/// Does the handshake, and reads frames. All bytes go through `channel`, which reads and writes `socket`.
fn talk(
    number: u64,
    socket: &Handshake,
    mut channel: impl Read + Write,
    shared: &Arc<Shared>,
    deadline: Instant,
) {
    let stream = socket.stream();
    let greeted = handshake(stream, &mut channel, shared, deadline);
    // A connection that stays is counted among the peers or the callers from now on.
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
            let text = format!("{limit} programs are connected to it already; ask another one");
            drop(channel.write_all(&Answer::Refused(text).encode()));
        }
        Ok((Purpose::Call, _)) => answer_calls(stream, channel, shared),
        Ok((Purpose::Carry(class), greeting)) => {
            let inbound = &shared.inbound;
            if let Some(other) = inbound.handshake_done(number, &greeting.who, class) {
                let peer = Some(greeting.who.replica);
                refuse(stream, shared, peer, Reason::Copied { other });
            }
            serve(number, stream, channel, shared, &greeting);
        }
        Err((peer, End::Fault(reason))) => {
            let answer = match reason {
                Reason::OtherReplica { .. } => Answer::Another(reason.to_string()),
                _ => Answer::Refused(reason.to_string()),
            };
            if reason != Reason::Foreign {
                let _ = channel.write_all(&answer.encode());
            }
            refuse(stream, shared, peer, reason);
        }
        Err((_, End::Closed)) => {}
    }
}

/// Answers a peer, and reads its messages.
fn serve(
    number: u64,
    stream: &TcpStream,
    mut channel: impl Read + Write,
    shared: &Arc<Shared>,
    greeting: &Greeting,
) {
    let peer = greeting.who.replica;
    // This comes before the answer. So if two members have moved and greet at the same time, one of them hears of the other.
    shared.hear(greeting);
    if !welcome(stream, &mut channel, shared) {
        return;
    }
    if let Some(peer_links) = shared.peer(peer) {
        peer_links.each(Link::dial_now);
    }
    if let End::Fault(reason) = read_frames(number, &mut channel, shared, peer) {
        shared.faults.fetch_add(1, Ordering::Relaxed);
        refuse(stream, shared, Some(peer), reason);
    }
}

/// Answers a program outside of the group, one request after the other.
fn answer_calls(stream: &TcpStream, mut channel: impl Read + Write, shared: &Shared) {
    // Nobody else waits for a program that takes no answers, but its thread is needed.
    let patience = Some(shared.options.stall_timeout);
    if stream.set_write_timeout(patience).is_err() || !welcome(stream, &mut channel, shared) {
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
    refuse(stream, shared, None, fault);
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

fn refuse(stream: &TcpStream, shared: &Shared, peer: Option<ReplicaId>, reason: Reason) {
    let address = stream.peer_addr();
    shared.refuse(Refusal {
        side: Side::Accepting,
        peer,
        address: address.map_or_else(|_| "a closed connection".into(), |it| it.to_string()),
        reason,
    });
}

fn welcome(stream: &TcpStream, channel: &mut impl Write, shared: &Shared) -> bool {
    let reports = lock(&shared.addresses).reports();
    let answer = Answer::Welcome(shared.me, reports);
    channel.write_all(&answer.encode()).is_ok()
        && stream.set_read_timeout(Some(READ_TIMEOUT)).is_ok()
}

fn read_frames(number: u64, channel: &mut impl Read, shared: &Shared, peer: ReplicaId) -> End {
    let mut frames = Frames::new(&shared.options);
    let mut is_used = false;
    loop {
        let message = match frames.next(channel) {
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

/// Rule 7: a message is delivered only if it names the two replicas of the handshake.
fn is_between(message: &Message, peer: ReplicaId, shared: &Shared) -> bool {
    let me = &shared.me;
    message.cluster == me.cluster && message.from == peer && message.to == me.replica
}

fn handshake(
    stream: &TcpStream,
    channel: &mut impl Read,
    shared: &Arc<Shared>,
    deadline: Instant,
) -> Result<Greeting, (Option<ReplicaId>, End)> {
    let greeting = read_greeting(stream, channel, deadline).map_err(|end| (None, end))?;
    let is_member = |id| shared.peer(id).is_some();
    if !matches!(greeting.purpose, Purpose::Carry(_)) {
        return Ok(greeting);
    }
    match greeting.reason_to_refuse(&shared.me, is_member) {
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

/// Accepts the dialer as a guest if it gives an address, because only members do.
fn is_guest(greeting: &Greeting, shared: &Arc<Shared>) -> bool {
    !greeting.address.is_empty() && shared.set_guest(greeting).is_ok()
}

fn read_greeting(
    stream: &TcpStream,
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
    stream: &TcpStream,
    channel: &mut impl Read,
    mut room: &mut [u8],
    deadline: Instant,
) -> Result<(), End> {
    let mut begun = false;
    while !room.is_empty() {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(End::Fault(Reason::Unfinished));
        }
        stream
            .set_read_timeout(Some(left))
            .map_err(|_| End::Closed)?;
        match channel.read(room) {
            // A dialer that closes without a byte has only checked that somebody listens.
            Ok(0) if begun => return Err(End::Fault(Reason::Unfinished)),
            Ok(0) => return Err(End::Closed),
            Ok(count) => {
                begun = true;
                room = &mut room[count..];
            }
            Err(error) if is_temporary(&error) => {}
            Err(error) => return Err(end_of(&error)),
        }
    }
    Ok(())
}

/// Returns what an error means for the connection.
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
