//! Cancels long-running work when the replica stops.

use std::io::{self, ErrorKind, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use littleraft_engine::raw::Snapshot;

/// A flag that is set when work must finish. All clones share it.
#[derive(Clone, Default)]
pub(crate) struct Cancellation(Arc<(Mutex<bool>, Condvar)>);

impl Cancellation {
    pub(crate) fn cancel(&self) {
        *self.lock() = true;
        self.0.1.notify_all();
    }

    /// Clears the flag. All cancelled work must have finished.
    pub(crate) fn reset(&self) {
        *self.lock() = false;
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        *self.lock()
    }

    /// Waits at most `timeout` for the flag, and returns whether it is set.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        let waited = self.0.1.wait_timeout_while(self.lock(), timeout, |it| !*it);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn lock(&self) -> MutexGuard<'_, bool> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wraps a writer or a snapshot, so that it fails after cancellation.
    pub(crate) fn wrap<T>(&self, inner: T) -> Cancellable<T> {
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
                ErrorKind::ConnectionAborted,
                "the replica is stopping",
            ))
        } else {
            Ok(())
        }
    }
}

/// The result of [`Cancellation::wrap`].
pub(crate) struct Cancellable<T> {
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
