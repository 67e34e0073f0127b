//! The places of accepted connections that have a thread, and whose dialers have not greeted yet.
//!
//! The places are few. If all are taken, a connection gives up its place to the next one:
//!
//! - It is from the address that has the most places. So a flood from one machine closes only that machine's connections.
//! - Its dialer is late. So a flood doesn't close an honest connection from the same machine, or one whose thread is just slow.
//!
//! If no connection has to give up its place, the next one waits without a thread (`arrivals.rs`).

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Shutdown, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use rustix::io::ioctl_fionread;

use crate::Options;
use crate::arrivals::{Arrival, counts};
use crate::shared::lock;

/// The time for the rest of a first message that TLS has cut into several records. It needs no round trip.
const FIRST_BYTES: Duration = Duration::from_millis(2);

/// The handshakes under way. Only the acceptor's thread has this list.
#[derive(Default)]
pub(crate) struct Handshakes {
    /// A connection's thread owns its handshake, so that the socket is closed when the thread ends.
    all: Vec<Weak<Handshake>>,
}

impl Handshakes {
    /// Adds the handshake on this connection.
    pub(crate) fn begin(&mut self, arrival: Arrival, options: &Options) -> Arc<Handshake> {
        let handshake = Arc::new(Handshake {
            origin: arrival.origin(),
            stream: Arc::new(arrival.stream),
            round_trip: options.handshake_round_trip,
            progress: Mutex::new(Progress {
                unread: arrival.bytes.into(),
                ..Progress::default()
            }),
        });
        self.all.push(Arc::downgrade(&handshake));
        handshake
    }

    /// Closes a connection if all `places` are taken, and one has to give up its place. Returns whether there is a place for
    /// the next connection.
    pub(crate) fn make_room(&mut self, places: usize) -> bool {
        let all = self.all.iter().filter_map(Weak::upgrade);
        let all: Vec<_> = all.filter(|it| !lock(&it.progress).has_ended).collect();
        self.all = all.iter().map(Arc::downgrade).collect();
        // A closed connection has its thread for a moment longer.
        if all.len() >= places.saturating_mul(2) {
            return false;
        }
        let open = all.iter().filter(|it| !lock(&it.progress).is_closed);
        let open: Vec<&Handshake> = open.map(Arc::as_ref).collect();
        open.len() < places || close_one(&open)
    }
}

/// Closes the connection that has to give up its place. Returns whether there is one.
fn close_one(open: &[&Handshake]) -> bool {
    let counts = counts(open.iter().map(|it| it.origin));
    let most = counts.values().max();
    let mut crowded: Vec<_> = open
        .iter()
        .filter(|it| counts.get(&it.origin) == most)
        .collect();
    // A dialer that has got an answer has done more than a silent one. Otherwise the oldest comes first.
    crowded.sort_by_cached_key(|it| lock(&it.progress).is_answered);
    crowded.into_iter().any(|it| it.close_if_late())
}

/// An accepted connection. It is read and written like a socket, and notes for how long its dialer is awaited.
pub(crate) struct Handshake {
    pub stream: Arc<TcpStream>,
    origin: IpAddr,
    round_trip: Duration,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The bytes that the acceptor has read, and the connection's thread has not.
    unread: VecDeque<u8>,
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
        let time = if progress.is_answered {
            self.round_trip
        } else {
            FIRST_BYTES
        };
        progress.is_reading = true;
        progress.late_at = progress
            .late_at
            .or_else(|| Instant::now().checked_add(time));
    }
}

impl Read for &Handshake {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        let count = lock(&self.progress).unread.read(room)?;
        if count > 0 {
            return Ok(count);
        }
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
