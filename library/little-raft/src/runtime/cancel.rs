//! Cancels long-running work when the replica stops.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use little_raft_engine::raw::Snapshot;

/// A flag that is set when the replica's worker threads must finish.
#[derive(Clone, Default)]
pub(super) struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    pub(super) fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Wraps a writer or a snapshot, so that its writes fail after cancellation.
    pub(super) fn wrap<T>(&self, inner: T) -> Cancellable<T> {
        let cancellation = self.clone();
        Cancellable {
            inner,
            cancellation,
        }
    }

    fn check(&self) -> io::Result<()> {
        if self.is_cancelled() {
            // `Interrupted` would make `write_all` retry.
            Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the replica is stopping",
            ))
        } else {
            Ok(())
        }
    }
}

/// The result of [`Cancellation::wrap`].
pub(super) struct Cancellable<T> {
    inner: T,
    cancellation: Cancellation,
}

impl<W: Write> Write for Cancellable<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.cancellation.check()?;
        self.inner.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.cancellation.check()?;
        self.inner.flush()
    }
}

impl<S: Snapshot> Snapshot for Cancellable<S> {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        self.inner.write_to(&mut self.cancellation.wrap(out))
    }
}
