//! The thread that accepts connections. A connection remains a [`PendingConnection`] until its
//! first message has been received, and then gets its own thread.

use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::PollFlags;
use rustix::fd::AsFd;

use crate::handshakes::Handshakes;
use crate::peers::SWEEPS;
use crate::pending_connections::{ARRIVALS_MAX, PendingConnection, PendingConnections};
use crate::reader;
use crate::shared::{Shared, lock};

/// The maximum number of connections accepted per iteration. It ensures that each connection is
/// polled several times before a flood can evict it.
const ROUND_MAX: usize = ARRIVALS_MAX / 4;
/// The delay before the acceptor retries freeing a handshake slot.
const CROWDED_PAUSE: Duration = Duration::from_millis(1);
/// The delay after an error. The likely cause is file descriptor exhaustion, during which the
/// listener remains readable.
const ERROR_PAUSE: Duration = Duration::from_millis(50);

struct Acceptor<'a> {
    listeners: &'a [TcpListener],
    shared: &'a Arc<Shared>,
    pending_connections: PendingConnections,
    handshakes: Handshakes,
    /// The sequence number of the last connection that was given a thread.
    number: u64,
}

/// Accepts connections and closes idle ones, until stopped.
pub(crate) fn run(listeners: &[TcpListener], shared: &Arc<Shared>) {
    let mut acceptor = Acceptor {
        listeners,
        shared,
        pending_connections: PendingConnections::default(),
        handshakes: Handshakes::default(),
        number: 0,
    };
    let sweep_interval = shared.options.idle_timeout / SWEEPS;
    let mut swept_at = Instant::now();
    while !shared.is_stopping() {
        if swept_at.elapsed() >= sweep_interval {
            swept_at = Instant::now();
            shared.close_idle();
        }
        // Spawn at most one thread per iteration, because spawning is slow and the listen backlog
        // must not fill up in the meantime.
        let timeout = acceptor.start_next().or(Some(sweep_interval));
        if acceptor
            .accept()
            .and_then(|()| acceptor.read(timeout))
            .is_err()
        {
            let _ = shared.acceptor.wait([], Some(ERROR_PAUSE));
            let _ = acceptor.read(Some(Duration::ZERO));
        }
    }
}

impl Acceptor<'_> {
    fn accept(&mut self) -> io::Result<()> {
        for listener in self.listeners {
            for _ in 0..ROUND_MAX.div_ceil(self.listeners.len()) {
                let (stream, from) = match listener.accept() {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) if error.kind() == ErrorKind::ConnectionAborted => continue,
                    accepted => accepted?,
                };
                if stream.set_nonblocking(true).is_ok() {
                    self.pending_connections.add(stream, from, self.shared);
                }
            }
        }
        Ok(())
    }

    /// Waits for a new connection or incoming data, and reads the data.
    fn read(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let deadline = self.pending_connections.deadline();
        let left = deadline.map(|at| at.saturating_duration_since(Instant::now()));
        let timeout = timeout.into_iter().chain(left).min();
        let pending_connections = self.pending_connections.awaited().map(AsFd::as_fd);
        let sockets = pending_connections.chain(self.listeners.iter().map(AsFd::as_fd));
        let sockets = sockets.map(|socket| (socket, PollFlags::IN));
        let ready = self.shared.acceptor.wait_each(sockets, timeout)?;
        let ready = ready.iter().map(|flags| !flags.is_empty());
        self.pending_connections.read(ready, self.shared);
        Ok(())
    }

    /// Spawns a thread for the next connection if a handshake slot is available. Returns the delay
    /// until this method should be called again.
    fn start_next(&mut self) -> Option<Duration> {
        if !self.pending_connections.has_next() {
            return None;
        }
        if !self
            .handshakes
            .make_room(self.shared.options.max_handshakes.max(1))
        {
            return Some(CROWDED_PAUSE);
        }
        let pending = self.pending_connections.take_next()?;
        // An error closes the connection, and the dialer retries.
        let _ = self.start(pending);
        Some(Duration::ZERO)
    }

    fn start(&mut self, pending: PendingConnection) -> io::Result<()> {
        self.number += 1;
        let (number, shared, deadline) = (self.number, self.shared, pending.deadline);
        let handshake = self.handshakes.begin(pending, &shared.options)?;
        shared.inbound.begin(number, Arc::clone(&handshake.stream));
        let spawned = thread::Builder::new()
            .name("little-raft-read".into())
            .spawn({
                let shared = Arc::clone(shared);
                move || reader::run(number, &handshake, &shared, deadline)
            });
        let thread = spawned.inspect_err(|_| shared.inbound.ended(number))?;
        let mut threads = lock(&shared.threads);
        threads.retain(|thread| !thread.is_finished());
        threads.push(thread);
        Ok(())
    }
}
