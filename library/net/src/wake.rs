//! Waits for sockets and for other threads at the same time.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

/// Wakes the one thread that waits with it. A call of [`Waker::wake`] before the wait counts.
#[derive(Debug)]
pub(crate) struct Waker {
    sender: UnixStream,
    receiver: UnixStream,
}

impl Waker {
    pub(crate) fn new() -> io::Result<Self> {
        let (sender, receiver) = UnixStream::pair()?;
        sender.set_nonblocking(true)?;
        receiver.set_nonblocking(true)?;
        Ok(Self { sender, receiver })
    }

    pub(crate) fn wake(&self) {
        // A full buffer means that many wake-ups are pending already.
        let _ = (&self.sender).write(&[1]);
    }

    fn drain(&self) {
        let mut sink = [0; 64];
        while matches!((&self.receiver).read(&mut sink), Ok(count) if count == sink.len()) {}
    }

    /// Waits until another thread wakes this one, the time is over, or one of `sockets` is ready for its flags. Returns what
    /// they are ready for.
    pub(crate) fn wait<'a>(
        &self,
        sockets: impl IntoIterator<Item = (BorrowedFd<'a>, PollFlags)>,
        timeout: Option<Duration>,
    ) -> io::Result<PollFlags> {
        let ready = self.wait_each(sockets, timeout)?.into_iter();
        Ok(ready.fold(PollFlags::empty(), |all, ready| all | ready))
    }

    /// Does the same, and returns the flags of each socket.
    pub(crate) fn wait_each<'a>(
        &self,
        sockets: impl IntoIterator<Item = (BorrowedFd<'a>, PollFlags)>,
        timeout: Option<Duration>,
    ) -> io::Result<Vec<PollFlags>> {
        let timeout = timeout.map(|left| Timespec {
            tv_sec: left.as_secs().min(1 << 30) as i64,
            tv_nsec: left.subsec_nanos().into(),
        });
        let mut fds = vec![PollFd::from_borrowed_fd(
            self.receiver.as_fd(),
            PollFlags::IN,
        )];
        let sockets = sockets.into_iter();
        fds.extend(sockets.map(|(fd, flags)| PollFd::from_borrowed_fd(fd, flags)));
        match poll(&mut fds, timeout.as_ref()) {
            Ok(_) if !fds[0].revents().is_empty() => self.drain(),
            Ok(_) | Err(Errno::INTR) => {}
            Err(errno) => return Err(errno.into()),
        }
        Ok(fds[1..].iter().map(PollFd::revents).collect())
    }
}
