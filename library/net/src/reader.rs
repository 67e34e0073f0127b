//! The thread of an accepted connection, which performs the handshake and then reads frames until
//! the connection is closed.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use littleraft_core::{Codec, Message};

use crate::frame::{End, Frames};
use crate::handshakes::Handshake;
use crate::hello::{
    Greeting, HEAD_BYTES, HandshakeReply, check_body, check_version, greeting_head,
};
use crate::keepalive::{Acknowledging, READ_TIMEOUT};
use crate::shared::Shared;
use crate::stream::Stream;
use crate::tls::TLS_ERROR;
use crate::{Reason, Rejection, Side};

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
                reject(socket.stream(), shared, reason);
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
    let greeting = match read_greeting(stream, &mut channel, deadline) {
        Ok(greeting) => greeting,
        Err(End::Closed) => return,
        Err(End::Fault(reason)) => {
            if reason != Reason::Foreign {
                let _ = channel.write_all(&HandshakeReply::Rejected(reason.to_string()).encode());
            }
            return reject(stream, shared, reason);
        }
    };
    // From now on, the connection counts against the peer limit instead of the handshake limit.
    socket.end();
    let (sender, limit) = (
        (greeting.endpoint, greeting.class),
        shared.options.max_peers,
    );
    shared.inbound.add_peer(number, sender, limit);
    serve(number, stream, channel, shared);
}

/// Completes the handshake with a peer and reads its messages.
fn serve(number: u64, stream: &Stream, mut channel: impl Read + Write, shared: &Shared) {
    let welcome = HandshakeReply::Welcome(shared.id).encode();
    if channel.write_all(&welcome).is_err() {
        return;
    }
    stream.set_read_timeout(READ_TIMEOUT);
    shared.dial_now();
    let mut channel = Acknowledging::new(channel, &shared.options);
    if let End::Fault(reason) = read_frames(number, &mut channel, shared) {
        shared.faults.fetch_add(1, Ordering::Relaxed);
        reject(stream, shared, reason);
    }
    // The next dial shows whether the peer has crashed.
    shared.inbound.ended(number);
    shared.dial_now();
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

fn reject(stream: &Stream, shared: &Shared, reason: Reason) {
    let address = stream.peer_addr();
    shared.reject(Rejection {
        side: Side::Accepting,
        address: address.map_or_else(
            || "a closed connection".into(),
            |address| address.to_string(),
        ),
        reason,
    });
}

fn read_frames(number: u64, channel: &mut impl Read, shared: &Shared) -> End {
    let mut frames = Frames::new(&shared.options);
    let mut is_used = false;
    loop {
        let payload = match frames.next(channel) {
            Ok(payload) => payload,
            Err(end) => return end,
        };
        if !std::mem::replace(&mut is_used, true) {
            shared.inbound.is_used(number);
        }
        // An empty frame is a keepalive.
        if !payload.is_empty() {
            match Message::from_bytes(payload) {
                Ok(message) => shared.handler.deliver(message),
                Err(error) => return End::Fault(Reason::Undecodable(error)),
            }
        }
    }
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
