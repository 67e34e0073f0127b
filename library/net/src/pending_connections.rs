//! Accepted connections that have no thread yet. The acceptor reads their first message without
//! blocking.
//!
//! This makes a connection flood cheap to handle and keeps the listen backlog short. At the limit,
//! the oldest connection from the address with the most connections is evicted, so a flood from one
//! host evicts only that host's connections.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Instant;

use crate::hello::{HEAD_BYTES, greeting_head};
use crate::shared::Shared;
use crate::{Reason, Rejection, Side};

/// The maximum number of connections without a thread.
pub(crate) const ARRIVALS_MAX: usize = 128;
/// The size of a TLS record header: content type, two-byte version and length.
const RECORD_HEAD_BYTES: usize = 5;
/// The content type of TLS handshake records.
const HANDSHAKE_RECORD: u8 = 22;
const RECORD_BYTES_MAX: usize = 16 << 10;

/// An accepted connection and the bytes read from it so far.
pub(crate) struct PendingConnection {
    pub stream: TcpStream,
    pub from: SocketAddr,
    /// The handshake deadline.
    pub deadline: Instant,
    pub bytes: Vec<u8>,
    stage: Stage,
}

/// The state of a connection's first message. Later variants have priority for a thread.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Incomplete,
    /// The message belongs to a different protocol. Its thread only reports the rejection.
    Foreign,
    Complete,
}

impl PendingConnection {
    /// Returns the address that identifies the dialer's host. IPv6 addresses are truncated to their
    /// /64 prefix, because one host can use the entire network.
    pub(crate) fn origin(&self) -> IpAddr {
        match self.from.ip().to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address @ IpAddr::V4(_) => address,
        }
    }

    /// Reads the available bytes of the first message. Returns `false` if the connection is closed.
    fn read(&mut self, shared: &Shared) -> bool {
        while self.stage == Stage::Incomplete {
            match message_bytes(&self.bytes, shared.tls.is_some()) {
                None => self.stage = Stage::Foreign,
                Some(bytes) if bytes == self.bytes.len() => self.stage = Stage::Complete,
                Some(bytes) => {
                    let mut rest = (&self.stream).take((bytes - self.bytes.len()) as u64);
                    match rest.read_to_end(&mut self.bytes) {
                        Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                        Ok(_) if self.bytes.len() == bytes => {}
                        // A connection that closes without sending data is only a port probe.
                        _ if self.bytes.is_empty() => return false,
                        _ => return self.give_up(shared),
                    }
                }
            }
        }
        true
    }

    /// Reports an incomplete handshake. Always returns `false`.
    fn give_up(&self, shared: &Shared) -> bool {
        shared.reject(Rejection {
            side: Side::Accepting,
            address: self.from.to_string(),
            reason: Reason::Unfinished,
        });
        false
    }
}

/// Returns the length of the first message that starts with `bytes`, or the length of its header if
/// the header is incomplete. Returns `None` if the message belongs to a different protocol.
fn message_bytes(bytes: &[u8], is_tls: bool) -> Option<usize> {
    if is_tls {
        let Some(&[kind, _, _, high, low]) = bytes.first_chunk() else {
            return Some(RECORD_HEAD_BYTES);
        };
        let length = usize::from(u16::from_be_bytes([high, low]));
        let is_right = kind == HANDSHAKE_RECORD && length <= RECORD_BYTES_MAX;
        return is_right.then_some(RECORD_HEAD_BYTES + length);
    }
    match bytes.first_chunk() {
        Some(head) => Some(HEAD_BYTES + greeting_head(*head).ok()?.1),
        None => Some(HEAD_BYTES),
    }
}

/// The connections without a thread, oldest first.
#[derive(Default)]
pub(crate) struct PendingConnections {
    all: Vec<PendingConnection>,
}

impl PendingConnections {
    /// Adds a connection, whose socket must be non-blocking.
    pub(crate) fn add(&mut self, stream: TcpStream, from: SocketAddr, shared: &Shared) {
        self.all.push(PendingConnection {
            stream,
            from,
            deadline: Instant::now() + shared.options.handshake_timeout,
            bytes: Vec::new(),
            stage: Stage::Incomplete,
        });
        if self.all.len() > ARRIVALS_MAX {
            let counts = counts(self.all.iter().map(PendingConnection::origin));
            let all = self.all.iter().enumerate();
            let closed = all.min_by_key(|(_, it)| Reverse(counts[&it.origin()]));
            self.all.remove(closed.map_or(0, |(at, _)| at));
        }
    }

    /// Returns the sockets whose first message is incomplete.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = &TcpStream> {
        let awaited = self.all.iter().filter(|it| it.stage == Stage::Incomplete);
        awaited.map(|it| &it.stream)
    }

    /// Reads from the [`awaited`](Self::awaited) sockets that are `ready`, and closes connections
    /// whose deadline has passed.
    pub(crate) fn read(&mut self, mut ready: impl Iterator<Item = bool>, shared: &Shared) {
        let now = Instant::now();
        self.all.retain_mut(|it| {
            let is_ready = it.stage == Stage::Incomplete && ready.next() == Some(true);
            (!is_ready || it.read(shared)) && (now < it.deadline || it.give_up(shared))
        });
    }

    /// Returns the deadline of the oldest connection.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.all.first().map(|it| it.deadline)
    }

    /// Returns whether any connection is waiting for a thread.
    pub(crate) fn has_next(&self) -> bool {
        self.all.iter().any(|it| it.stage != Stage::Incomplete)
    }

    /// Removes and returns the next connection to get a thread, which is the newest one from the
    /// address with the fewest connections.
    pub(crate) fn take_next(&mut self) -> Option<PendingConnection> {
        let counts = counts(self.all.iter().map(PendingConnection::origin));
        let all = self.all.iter().enumerate();
        let ready = all.filter(|(_, it)| it.stage != Stage::Incomplete);
        let (at, _) = ready.max_by_key(|(_, it)| (it.stage, Reverse(counts[&it.origin()])))?;
        Some(self.all.remove(at))
    }
}

/// Counts the occurrences of each address.
pub(crate) fn counts(origins: impl Iterator<Item = IpAddr>) -> BTreeMap<IpAddr, usize> {
    let mut counts = BTreeMap::new();
    for origin in origins {
        *counts.entry(origin).or_default() += 1;
    }
    counts
}
