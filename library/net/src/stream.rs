//! A TCP connection that behaves the same on all platforms.
//!
//! The socket is always non-blocking, and all waiting happens in `poll`. Blocking sockets are not
//! portable: on Windows, a shutdown does not wake a blocked read and a socket is unusable after a
//! timeout, and on macOS, setting a timeout fails once the peer has disconnected.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags};
use rustix::fd::{AsFd, BorrowedFd};
use rustix::io::{Errno, ioctl_fionread};
use socket2::{Domain, Socket, TcpKeepalive, Type};

use crate::platform::{SEND_FLAGS, SHUTDOWN_CHECK_INTERVAL};
use crate::wake::poll;

/// The idle time before the first keepalive probe, and the interval between probes.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// A connection whose reads and writes fail with [`ErrorKind::WouldBlock`] after a timeout. Both
/// timeouts are initially zero.
#[derive(Debug)]
pub(crate) struct Stream {
    socket: Socket,
    read_timeout: Timeout,
    write_timeout: Timeout,
    is_shut_down: AtomicBool,
}

impl Stream {
    /// Takes over an established connection.
    pub(crate) fn new(stream: TcpStream) -> io::Result<Self> {
        Self::configure(stream.into())
    }

    /// Starts connecting to `target`.
    pub(crate) fn connect(target: SocketAddr) -> io::Result<Self> {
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
        // This releases the thread of an accepted connection whose dialer has vanished.
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
        socket.set_tcp_keepalive(&keepalive.with_interval(KEEPALIVE))?;
        Ok(Self {
            socket,
            read_timeout: Timeout::default(),
            write_timeout: Timeout::default(),
            is_shut_down: AtomicBool::new(false),
        })
    }

    /// Returns whether [`connect`](Self::connect) has completed, or the reason why it has failed.
    pub(crate) fn is_connected(&self) -> io::Result<bool> {
        let is_ready = self.poll(PollFlags::OUT, Duration::ZERO)?;
        self.socket.take_error()?.map_or(Ok(is_ready), Err)
    }

    /// Returns whether data has arrived that was not read yet.
    pub(crate) fn has_unread_data(&self) -> bool {
        ioctl_fionread(&self.socket).is_ok_and(|bytes| bytes > 0)
    }

    /// Returns the peer's address, unless the connection has been closed.
    pub(crate) fn peer_addr(&self) -> Option<SocketAddr> {
        self.socket.peer_addr().ok()?.as_socket()
    }

    pub(crate) fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    pub(crate) fn set_read_timeout(&self, timeout: Duration) {
        self.read_timeout.set(timeout);
    }

    pub(crate) fn set_write_timeout(&self, timeout: Duration) {
        self.write_timeout.set(timeout);
    }

    /// Prevents the operating system from retransmitting stale data after the socket is closed.
    pub(crate) fn discard_unsent_data(&self) -> io::Result<()> {
        self.socket.set_linger(Some(Duration::ZERO))
    }

    /// Closes the connection, and ends any read or write on another thread.
    pub(crate) fn shutdown(&self) {
        self.is_shut_down.store(true, Ordering::Release);
        // This fails only if the connection is already closed.
        let _ = self.socket.shutdown(Shutdown::Both);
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

    /// Waits until the socket is ready, or until `timeout` has passed since `started_at`.
    fn wait(&self, flags: PollFlags, started_at: Instant, timeout: Duration) -> io::Result<()> {
        while !self.is_shut_down.load(Ordering::Acquire) {
            let left = timeout.saturating_sub(started_at.elapsed());
            if self.poll(flags, left.min(SHUTDOWN_CHECK_INTERVAL))? {
                return Ok(());
            }
            if left.is_zero() {
                return Err(ErrorKind::WouldBlock.into());
            }
        }
        Err(ErrorKind::ConnectionAborted.into())
    }

    fn poll(&self, flags: PollFlags, timeout: Duration) -> io::Result<bool> {
        let mut sockets = [PollFd::new(&self.socket, flags)];
        poll(&mut sockets, Some(timeout))?;
        Ok(!sockets[0].revents().is_empty())
    }
}

impl Read for &Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.wait(PollFlags::IN, Instant::now(), self.read_timeout.get())?;
        (&self.socket).read(buffer)
    }
}

impl Write for &Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let started_at = Instant::now();
        loop {
            match self.try_write(&[IoSlice::new(bytes)])? {
                0 if !bytes.is_empty() => {
                    self.wait(PollFlags::OUT, started_at, self.write_timeout.get())?;
                }
                count => return Ok(count),
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A duration in nanoseconds.
#[derive(Debug, Default)]
struct Timeout(AtomicU64);

impl Timeout {
    fn get(&self) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }

    fn set(&self, timeout: Duration) {
        let nanos = timeout.as_nanos().try_into().unwrap_or(u64::MAX);
        self.0.store(nanos, Ordering::Relaxed);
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
    fn idle_connection_is_kept_alive() {
        let (stream, _peer) = connection();
        assert!(stream.socket.keepalive().unwrap());
        #[cfg(unix)]
        assert_eq!(stream.socket.tcp_keepalive_time().unwrap(), KEEPALIVE);
    }

    #[test]
    fn stream_is_usable_after_a_read_timeout() {
        let (stream, mut peer) = connection();
        stream.set_read_timeout(Duration::from_millis(10));
        let error = (&stream).read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
        stream.set_read_timeout(Duration::MAX);
        peer.write_all(b"x").unwrap();
        assert_eq!((&stream).read(&mut [0; 2]).unwrap(), 1);
    }

    #[test]
    fn write_times_out_if_the_peer_does_not_read() {
        let (stream, _peer) = connection();
        stream.set_write_timeout(Duration::from_millis(10));
        let error = io::copy(&mut io::repeat(0), &mut &stream).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
    }

    #[test]
    fn shutdown_ends_a_read_on_another_thread() {
        let (stream, _peer) = connection();
        stream.set_read_timeout(Duration::from_secs(30));
        let outcome = thread::scope(|scope| {
            let reader = scope.spawn(|| (&stream).read(&mut [0]));
            stream.shutdown();
            reader.join().unwrap()
        });
        assert!(!outcome.is_err_and(|error| error.kind() == ErrorKind::WouldBlock));
    }
}
