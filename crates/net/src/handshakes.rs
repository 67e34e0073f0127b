//! The places of accepted connections whose dialers have not greeted yet.
//!
//! Each such connection has a thread, so the places are few. If all are taken, a connection gives up its place to the next one:
//!
//! - It is from the address that has the most places. So a flood from one machine closes only that machine's connections.
//! - Its dialer is late. So a flood doesn't close an honest connection from the same machine, or one whose thread is just slow.
//!
//! If no connection has to give up its place, the next one waits in the system's queue, where it needs no thread and no file.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv6Addr, Shutdown, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use rustix::io::ioctl_fionread;

use crate::Options;
use crate::shared::lock;

/// The time for a dialer's first bytes. They follow the connection at once, without a round trip.
const FIRST_BYTES: Duration = Duration::from_millis(2);

/// The handshakes under way. Only the acceptor's thread has this list.
#[derive(Default)]
pub(crate) struct Handshakes {
    /// A connection's thread owns its handshake, so that the socket is closed when the thread ends.
    all: Vec<Weak<Handshake>>,
}

impl Handshakes {
    /// Adds the handshake on a connection from `address`.
    pub(crate) fn begin(
        &mut self,
        stream: Arc<TcpStream>,
        address: IpAddr,
        options: &Options,
    ) -> Arc<Handshake> {
        let handshake = Arc::new(Handshake {
            stream,
            origin: origin(address),
            round_trip: options.handshake_round_trip,
            progress: Mutex::default(),
        });
        self.all.push(Arc::downgrade(&handshake));
        handshake
    }

    /// Closes a connection if there are more than `places`, and one has to give up its place. Returns whether the next connection
    /// may be accepted.
    pub(crate) fn make_room(&mut self, places: usize) -> bool {
        let all = self.all.iter().filter_map(Weak::upgrade);
        let all: Vec<_> = all.filter(|it| !lock(&it.progress).has_ended).collect();
        self.all = all.iter().map(Arc::downgrade).collect();
        // A closed connection has its thread for a moment longer.
        if all.len() > places.saturating_mul(2) {
            return false;
        }
        let open = all.iter().filter(|it| !lock(&it.progress).is_closed);
        let open: Vec<&Handshake> = open.map(Arc::as_ref).collect();
        open.len() <= places || close_one(&open)
    }
}

/// Closes the connection that has to give up its place. Returns whether there is one.
fn close_one(open: &[&Handshake]) -> bool {
    let mut counts = BTreeMap::<IpAddr, usize>::new();
    for handshake in open {
        *counts.entry(handshake.origin).or_default() += 1;
    }
    let most = counts.values().max();
    let mut crowded: Vec<_> = open
        .iter()
        .filter(|it| counts.get(&it.origin) == most)
        .collect();
    // A dialer that has got an answer has done more than a silent one. Otherwise the oldest comes first.
    crowded.sort_by_cached_key(|it| lock(&it.progress).is_answered);
    crowded.into_iter().any(|it| it.close_if_late())
}

/// Returns the address that stands for a dialer's machine. In IPv6, one machine can use all addresses of a /64 network.
fn origin(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

/// An accepted connection. It is read and written like a socket, and notes for how long its dialer is awaited.
pub(crate) struct Handshake {
    stream: Arc<TcpStream>,
    origin: IpAddr,
    round_trip: Duration,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// Whether this side has sent anything. Only TLS does that before the greeting.
    is_answered: bool,
    /// The time from which the dialer is late. Bytes that come one by one don't move it.
    late_at: Option<Instant>,
    /// Whether the connection's thread waits for bytes.
    is_reading: bool,
    /// Whether the connection has given up its place.
    is_closed: bool,
    /// Whether the dialer has greeted.
    has_ended: bool,
}

impl Handshake {
    pub(crate) fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Frees the place. The connection is not closed for another one any more.
    pub(crate) fn end(&self) {
        lock(&self.progress).has_ended = true;
    }

    fn close_if_late(&self) -> bool {
        let mut progress = lock(&self.progress);
        let is_late = progress.is_reading
            && !progress.has_ended
            && progress.late_at.is_some_and(|at| at <= Instant::now())
            && ioctl_fionread(self.stream()).unwrap_or(0) == 0;
        if is_late {
            progress.is_closed = true;
            let _ = self.stream.shutdown(Shutdown::Both);
        }
        is_late
    }

    fn begin_to_read(&self) {
        let mut progress = lock(&self.progress);
        let time = match progress.is_answered {
            true => self.round_trip,
            false => FIRST_BYTES,
        };
        progress.is_reading = true;
        progress.late_at = progress
            .late_at
            .or_else(|| Instant::now().checked_add(time));
    }
}

impl Read for &Handshake {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        self.begin_to_read();
        let outcome = self.stream().read(room);
        lock(&self.progress).is_reading = false;
        outcome
    }
}

impl Write for &Handshake {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut progress = lock(&self.progress);
        (progress.is_answered, progress.late_at) = (true, None);
        drop(progress);
        self.stream().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
