//! Slots for accepted connections that have a thread but have not sent their greeting yet.
//!
//! If all slots are taken, a new connection evicts one that meets both of these conditions:
//!
//! - It comes from the address that holds the most slots, so a flood from one host evicts only that
//!   host's connections.
//! - Its dialer is overdue, so a flood does not evict a legitimate connection from the same host,
//!   or a connection whose thread is merely slow.
//!
//! If no connection can be evicted, the new one waits without a thread (see `pending_connections.rs`).

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use crate::Options;
use crate::pending_connections::{PendingConnection, counts};
use crate::shared::lock;
use crate::stream::Stream;

/// The time allowed for the rest of a first message that spans several TLS records. It is short
/// because no round trip is needed.
const FIRST_BYTES: Duration = Duration::from_millis(2);

/// The handshakes in progress. Only the acceptor thread accesses this list.
#[derive(Default)]
pub(crate) struct Handshakes {
    /// Each handshake is owned by its connection's thread, so that the socket is closed when the
    /// thread exits.
    all: Vec<Weak<Handshake>>,
}

impl Handshakes {
    /// Registers a handshake for `pending`.
    pub(crate) fn begin(
        &mut self,
        pending: PendingConnection,
        options: &Options,
    ) -> io::Result<Arc<Handshake>> {
        let origin = pending.origin();
        let stream = Stream::new(pending.stream)?;
        // A dialer that does not read its replies must not occupy a thread forever.
        stream.set_write_timeout(options.stall_timeout);
        let handshake = Arc::new(Handshake {
            origin,
            stream: Arc::new(stream),
            round_trip: options.handshake_round_trip,
            progress: Mutex::new(Progress {
                unread: pending.bytes.into(),
                ..Progress::default()
            }),
        });
        self.all.push(Arc::downgrade(&handshake));
        Ok(handshake)
    }

    /// Returns whether a slot is available for the next connection. If all `places` are taken,
    /// tries to evict a connection first.
    pub(crate) fn make_room(&mut self, places: usize) -> bool {
        let all = self.all.iter().filter_map(Weak::upgrade);
        let all: Vec<_> = all.filter(|it| !lock(&it.progress).has_ended).collect();
        self.all = all.iter().map(Arc::downgrade).collect();
        // The thread of an evicted connection takes a moment to exit.
        if all.len() >= places.saturating_mul(2) {
            return false;
        }
        let open = all.iter().filter(|it| !lock(&it.progress).is_closed);
        let open: Vec<&Handshake> = open.map(Arc::as_ref).collect();
        open.len() < places || close_one(&open)
    }
}

/// Evicts an overdue connection from the address with the most slots. Returns whether one was
/// found.
fn close_one(open: &[&Handshake]) -> bool {
    let counts = counts(open.iter().map(|it| it.origin));
    let most = counts.values().max();
    let mut crowded: Vec<_> = open
        .iter()
        .filter(|it| counts.get(&it.origin) == most)
        .collect();
    // Evict silent dialers before those that got far enough to receive a response. Ties go to the
    // oldest connection.
    crowded.sort_by_cached_key(|it| lock(&it.progress).is_answered);
    crowded.into_iter().any(|it| it.close_if_late())
}

/// An accepted connection that is read and written like a socket, and tracks how long it has been
/// waiting for the dialer.
pub(crate) struct Handshake {
    pub stream: Arc<Stream>,
    origin: IpAddr,
    round_trip: Duration,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// Bytes that the acceptor has read and the connection's thread has not yet consumed.
    unread: VecDeque<u8>,
    /// Whether this side has sent any data. Before the greeting, this happens only with TLS.
    is_answered: bool,
    /// The time at which the dialer becomes overdue. Trickling bytes does not extend it.
    late_at: Option<Instant>,
    /// Whether the connection's thread is waiting for data.
    is_reading: bool,
    /// Whether the connection has been evicted.
    is_closed: bool,
    /// Whether the greeting has been received.
    has_ended: bool,
}

impl Handshake {
    pub(crate) fn stream(&self) -> &Stream {
        &self.stream
    }

    /// Releases the slot, after which the connection cannot be evicted.
    pub(crate) fn end(&self) {
        lock(&self.progress).has_ended = true;
    }

    fn close_if_late(&self) -> bool {
        let mut progress = lock(&self.progress);
        let is_late = progress.is_reading
            && !progress.has_ended
            && progress.late_at.is_some_and(|at| at <= Instant::now())
            && !self.stream.has_unread_data();
        if is_late {
            progress.is_closed = true;
            self.stream.shutdown();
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
