//! Waits for socket readiness and for wake-ups from other threads at the same time.

use std::io::{self, Read, Write};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fd::BorrowedFd;
use rustix::io::Errno;
use socket2::Socket;

use crate::platform::socket_pair;

/// The maximum timeout of a single `poll`. macOS and Windows reject timeouts of more than 24 days.
const POLL_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Wakes a single waiting thread. If [`Waker::wake`] is called before the wait, the wait returns
/// immediately.
#[derive(Debug)]
pub(crate) struct Waker {
    sender: Socket,
    receiver: Socket,
}

impl Waker {
    pub(crate) fn new() -> io::Result<Self> {
        let (sender, receiver) = socket_pair()?;
        sender.set_nonblocking(true)?;
        receiver.set_nonblocking(true)?;
        Ok(Self { sender, receiver })
    }

    pub(crate) fn wake(&self) {
        // If the buffer is full, a wake-up is already pending.
        let _ = (&self.sender).write(&[1]);
    }

    fn drain(&self) {
        let mut sink = [0; 64];
        while matches!((&self.receiver).read(&mut sink), Ok(1..)) {}
    }

    /// Waits until this waker is woken, the timeout expires or one of `sockets` is ready.
    pub(crate) fn wait<'a>(
        &self,
        sockets: impl IntoIterator<Item = (BorrowedFd<'a>, PollFlags)>,
        timeout: Duration,
    ) -> io::Result<()> {
        let mut fds = vec![PollFd::new(&self.receiver, PollFlags::IN)];
        let sockets = sockets.into_iter();
        fds.extend(sockets.map(|(fd, flags)| PollFd::from_borrowed_fd(fd, flags)));
        poll(&mut fds, timeout)?;
        if !fds[0].revents().is_empty() {
            self.drain();
        }
        Ok(())
    }
}

/// Waits until one of `sockets` is ready. May return before `timeout` has passed.
pub(crate) fn poll(sockets: &mut [PollFd<'_>], timeout: Duration) -> io::Result<()> {
    // The conversion cannot fail, because the timeout is limited.
    let timeout = Timespec::try_from(timeout.min(POLL_TIMEOUT_MAX)).ok();
    match rustix::event::poll(sockets, timeout.as_ref()) {
        Ok(_) | Err(Errno::INTR) => Ok(()),
        Err(errno) => Err(io::Error::other(format!("poll failed: {errno}"))),
    }
}
