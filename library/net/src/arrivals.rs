//! The accepted connections that have no thread yet. The acceptor reads their first message, and never waits for it.
//!
//! So a flood costs little, and the system's queue stays short. If there are too many, the oldest from the address that has the most is
//! closed. So a flood from one machine closes only that machine's connections.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Instant;

use crate::hello::{HEAD_BYTES, greeting_head};
use crate::shared::Shared;
use crate::{Reason, Refusal, Side};

/// The most connections without a thread.
pub(crate) const ARRIVALS_MAX: usize = 128;
/// A record of TLS begins with its type, a version of two bytes, and its length.
const RECORD_HEAD_BYTES: usize = 5;
/// The type of the records of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 22;
const RECORD_BYTES_MAX: usize = 16 << 10;

/// An accepted connection, and the bytes that were read of it.
pub(crate) struct Arrival {
    pub stream: TcpStream,
    pub from: SocketAddr,
    /// The end of the time for its handshake.
    pub deadline: Instant,
    pub bytes: Vec<u8>,
    stage: Stage,
}

/// The state of a first message. A later stage gets its thread first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Incomplete,
    /// It is of another protocol. Its thread only says why it is refused.
    Foreign,
    Complete,
}

impl Arrival {
    /// Returns the address that stands for the dialer's machine. In IPv6, one machine can use all addresses of a /64 network.
    pub(crate) fn origin(&self) -> IpAddr {
        match self.from.ip().to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address @ IpAddr::V4(_) => address,
        }
    }

    /// Reads the bytes of the first message that have come. Returns `false` if the connection has ended.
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
                        // A dialer that closes without a byte has only checked that somebody listens.
                        _ if self.bytes.is_empty() => return false,
                        _ => return self.give_up(shared),
                    }
                }
            }
        }
        true
    }

    /// Reports that the handshake was not completed. Returns `false`.
    fn give_up(&self, shared: &Shared) -> bool {
        shared.refuse(Refusal {
            side: Side::Accepting,
            peer: None,
            address: self.from.to_string(),
            reason: Reason::Unfinished,
        });
        false
    }
}

/// Returns the length of a first message that begins with `bytes`, or of its head while that is incomplete. Returns `None` if it is of
/// another protocol.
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
pub(crate) struct Arrivals {
    all: Vec<Arrival>,
}

impl Arrivals {
    /// Adds a connection whose socket doesn't block.
    pub(crate) fn add(&mut self, stream: TcpStream, from: SocketAddr, shared: &Shared) {
        self.all.push(Arrival {
            stream,
            from,
            deadline: Instant::now() + shared.options.handshake_timeout,
            bytes: Vec::new(),
            stage: Stage::Incomplete,
        });
        if self.all.len() > ARRIVALS_MAX {
            let counts = counts(self.all.iter().map(Arrival::origin));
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

    /// Reads those of the [`awaited`](Self::awaited) sockets that are `ready`. Closes the connections whose time is over.
    pub(crate) fn read(&mut self, mut ready: impl Iterator<Item = bool>, shared: &Shared) {
        let now = Instant::now();
        self.all.retain_mut(|it| {
            let is_ready = it.stage == Stage::Incomplete && ready.next() == Some(true);
            (!is_ready || it.read(shared)) && (now < it.deadline || it.give_up(shared))
        });
    }

    /// Returns the time at which the oldest connection is closed.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.all.first().map(|it| it.deadline)
    }

    /// Returns whether a connection waits for a thread.
    pub(crate) fn has_next(&self) -> bool {
        self.all.iter().any(|it| it.stage != Stage::Incomplete)
    }

    /// Takes the connection that gets the next thread: the newest from the address that has the fewest.
    pub(crate) fn take_next(&mut self) -> Option<Arrival> {
        let counts = counts(self.all.iter().map(Arrival::origin));
        let all = self.all.iter().enumerate();
        let ready = all.filter(|(_, it)| it.stage != Stage::Incomplete);
        let (at, _) = ready.max_by_key(|(_, it)| (it.stage, Reverse(counts[&it.origin()])))?;
        Some(self.all.remove(at))
    }
}

/// Counts how often each address occurs.
pub(crate) fn counts(origins: impl Iterator<Item = IpAddr>) -> BTreeMap<IpAddr, usize> {
    let mut counts = BTreeMap::new();
    for origin in origins {
        *counts.entry(origin).or_default() += 1;
    }
    counts
}
