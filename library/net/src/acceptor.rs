//! The thread that accepts connections. Each is an [`Arrival`] until its first message has come, and then gets a thread of its own.

use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::PollFlags;

use crate::arrivals::{ARRIVALS_MAX, Arrival, Arrivals};
use crate::dial::set_socket_options;
use crate::handshakes::Handshakes;
use crate::reader;
use crate::shared::{Shared, lock};

/// The most connections that are accepted in one round. Each is read in several rounds before a flood can close it.
const ROUND_MAX: usize = ARRIVALS_MAX / 4;
/// The wait before the acceptor tries again to make room for a handshake.
const CROWDED_PAUSE: Duration = Duration::from_millis(1);
/// The wait after an error. The process has probably no file descriptors left, and the listener stays ready.
const ERROR_PAUSE: Duration = Duration::from_millis(50);

struct Acceptor<'a> {
    listeners: &'a [TcpListener],
    shared: &'a Arc<Shared>,
    arrivals: Arrivals,
    handshakes: Handshakes,
    /// The number of the last connection that got a thread.
    number: u64,
}

/// Accepts connections until stopped.
pub(crate) fn run(listeners: &[TcpListener], shared: &Arc<Shared>) {
    let mut acceptor = Acceptor {
        listeners,
        shared,
        arrivals: Arrivals::default(),
        handshakes: Handshakes::default(),
        number: 0,
    };
    while !shared.is_stopping() {
        // A round starts only one thread: that takes long, and the system's queue must not fill meanwhile.
        let timeout = acceptor.start_next();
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
                    self.arrivals.add(stream, from, self.shared);
                }
            }
        }
        Ok(())
    }

    /// Waits until a connection or bytes come, and reads the bytes.
    fn read(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let deadline = self.arrivals.deadline();
        let left = deadline.map(|at| at.saturating_duration_since(Instant::now()));
        let timeout = timeout.into_iter().chain(left).min();
        let arrivals = self.arrivals.awaited().map(AsFd::as_fd);
        let sockets = arrivals.chain(self.listeners.iter().map(AsFd::as_fd));
        let sockets = sockets.map(|socket| (socket, PollFlags::IN));
        let ready = self.shared.acceptor.wait_each(sockets, timeout)?;
        let ready = ready.iter().map(|flags| !flags.is_empty());
        self.arrivals.read(ready, self.shared);
        Ok(())
    }

    /// Gives a thread to the next connection, if there is a place for it. Returns the time after which this is due again.
    fn start_next(&mut self) -> Option<Duration> {
        if !self.arrivals.has_next() {
            return None;
        }
        if !self
            .handshakes
            .make_room(self.shared.options.max_handshakes.max(1))
        {
            return Some(CROWDED_PAUSE);
        }
        let arrival = self.arrivals.take_next()?;
        // After an error the connection is closed, and its dialer tries again.
        let _ = self.start(arrival);
        Some(Duration::ZERO)
    }

    fn start(&mut self, arrival: Arrival) -> io::Result<()> {
        arrival.stream.set_nonblocking(false)?;
        set_socket_options(&arrival.stream)?;
        self.number += 1;
        let (number, shared, deadline) = (self.number, self.shared, arrival.deadline);
        let handshake = self.handshakes.begin(arrival, &shared.options);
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
