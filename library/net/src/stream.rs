//! A TCP connection that behaves the same on all platforms.
//!
//! The socket is always non-blocking, and all waiting happens in `poll`. Blocking sockets are not
//! portable: on Windows, a shutdown does not wake a blocked read and a socket is unusable after a
//! timeout, and on macOS, setting a timeout fails once the peer has disconnected.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags};
use rustix::fd::{AsFd, BorrowedFd};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use socket2::{Domain, Socket, Type};

use crate::platform::{SEND_FLAGS, SHUTDOWN_CHECK_INTERVAL};
use crate::wake::poll;

/// A connection whose blocking operations fail with [`ErrorKind::TimedOut`] at a deadline.
#[derive(Debug)]
pub(crate) struct Stream {
    socket: Socket,
    deadline: Mutex<Instant>,
    is_shut_down: AtomicBool,
}

impl Stream {
    /// Takes over an established connection.
    pub(crate) fn new(stream: TcpStream) -> io::Result<Self> {
        Self::configure(stream.into())
    }

    /// Starts connecting to `target`.
    pub(crate) fn start_connecting(target: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(target), Type::STREAM, None)?;
        let stream = Self::configure(socket)?;
        match stream.socket.connect(&target.into()) {
            Err(error) if !is_in_progress(&error) => Err(error),
            _ => Ok(stream),
        }
    }

    fn configure(socket: Socket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        socket.set_tcp_nodelay(true)?;
        Ok(Self {
            socket,
            deadline: Mutex::new(Instant::now()),
            is_shut_down: AtomicBool::new(false),
        })
    }

    pub(crate) fn wait_until_connected(&self) -> io::Result<()> {
        self.wait(PollFlags::OUT)?;
        self.socket.take_error()?.map_or(Ok(()), Err)
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        let address = self.socket.peer_addr()?.as_socket();
        address.ok_or(ErrorKind::AddrNotAvailable.into())
    }

    pub(crate) fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    pub(crate) fn set_deadline(&self, deadline: Instant) {
        *self.deadline.lock() = deadline;
    }

    /// Prevents the operating system from retransmitting stale data after the socket is closed.
    pub(crate) fn discard_unsent_data(&self) -> io::Result<()> {
        self.socket.set_linger(Some(Duration::ZERO))
    }

    /// Closes the connection, and ends any blocking operation on another thread.
    pub(crate) fn shutdown(&self) {
        self.is_shut_down.store(true, Ordering::Release);
        // This fails only if the connection is already closed.
        let _ = self.socket.shutdown(Shutdown::Both);
    }

    /// Reads the data that has arrived, or returns `None` if there is none. Never waits.
    pub(crate) fn try_read(&self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        match (&self.socket).read(buffer) {
            Err(error) if is_retryable(&error) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Waits for the next byte without consuming it. Returns `None` at the end of the stream.
    pub(crate) fn peek_byte(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        loop {
            self.wait(PollFlags::IN)?;
            match recv(&self.socket, &mut byte, RecvFlags::PEEK).map_err(io::Error::from) {
                Err(error) if is_retryable(&error) => {}
                peeked => return peeked.map(|(count, _)| (count > 0).then_some(byte[0])),
            }
        }
    }

    /// Writes as much as fits into the send buffer, and returns the number of bytes. Never waits.
    pub(crate) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let sent = match slices {
            [slice] => self.socket.send_with_flags(slice, SEND_FLAGS),
            _ => self.socket.send_vectored_with_flags(slices, SEND_FLAGS),
        };
        match sent {
            Err(error) if is_retryable(&error) => Ok(0),
            sent => sent,
        }
    }

    /// Waits until the socket is ready.
    fn wait(&self, flags: PollFlags) -> io::Result<()> {
        while !self.is_shut_down.load(Ordering::Acquire) {
            let deadline = *self.deadline.lock();
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }
            let mut sockets = [PollFd::new(&self.socket, flags)];
            poll(&mut sockets, remaining.min(SHUTDOWN_CHECK_INTERVAL))?;
            if !sockets[0].revents().is_empty() {
                return Ok(());
            }
        }
        Err(ErrorKind::ConnectionAborted.into())
    }
}

impl Read for &Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            self.wait(PollFlags::IN)?;
            if let Some(count) = self.try_read(buffer)? {
                return Ok(count);
            }
        }
    }
}

impl Write for &Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        loop {
            match self.try_write(slices)? {
                0 if slices.iter().any(|slice| !slice.is_empty()) => self.wait(PollFlags::OUT)?,
                count => return Ok(count),
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

/// Returns whether a non-blocking `connect` continues in the background.
fn is_in_progress(error: &io::Error) -> bool {
    is_retryable(error) || Errno::from_io_error(error) == Some(Errno::INPROGRESS)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    fn connection() -> (Stream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let dialed = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (Stream::new(dialed).unwrap(), listener.accept().unwrap().0)
    }

    #[test]
    fn stream_is_usable_after_a_read_timeout() {
        let (stream, mut peer) = connection();
        stream.set_deadline(Instant::now() + Duration::from_millis(10));
        let error = (&stream).read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        stream.set_deadline(Instant::now() + Duration::from_secs(60));
        peer.write_all(b"x").unwrap();
        assert_eq!((&stream).read(&mut [0; 2]).unwrap(), 1);
    }

    #[test]
    fn write_times_out_if_the_peer_does_not_read() {
        let (stream, _peer) = connection();
        stream.set_deadline(Instant::now() + Duration::from_millis(10));
        let error = io::copy(&mut io::repeat(0), &mut &stream).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }

    #[test]
    fn shutdown_ends_a_read_on_another_thread() {
        let (stream, _peer) = connection();
        stream.set_deadline(Instant::now() + Duration::from_secs(30));
        let outcome = thread::scope(|scope| {
            let reader = scope.spawn(|| (&stream).read(&mut [0]));
            stream.shutdown();
            reader.join().unwrap()
        });
        assert!(!outcome.is_err_and(|error| error.kind() == ErrorKind::TimedOut));
    }
}
