//! Cancels long-running work when the replica stops.

use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::state_machine::raw::Snapshot;

/// A flag that is set when work must finish. All clones share it.
#[derive(Clone, Default)]
pub(crate) struct Cancellation(Arc<Flag>);

#[derive(Default)]
struct Flag {
    is_set: AtomicBool,
    changed: event_listener::Event,
}

impl Cancellation {
    pub(crate) fn cancel(&self) {
        self.0.is_set.store(true, Ordering::SeqCst);
        self.0.changed.notify(usize::MAX);
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.0.is_set.load(Ordering::SeqCst)
    }

    /// Waits for the flag. Cancel-safe.
    pub(crate) async fn cancelled(&self) {
        let changed = self.0.changed.listen();
        if !self.is_cancelled() {
            changed.await;
        }
    }

    /// Wraps a writer or a snapshot, so that it fails after cancellation.
    pub(crate) fn wrap<T>(&self, inner: T) -> Cancellable<T> {
        let cancellation = self.clone();
        Cancellable::new(inner, move || cancellation.is_cancelled())
    }
}

/// A writer or a snapshot that fails once a condition holds.
pub(crate) struct Cancellable<T> {
    inner: T,
    is_cancelled: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl<T> Cancellable<T> {
    pub(crate) fn new(inner: T, is_cancelled: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { inner, is_cancelled: Arc::new(is_cancelled) }
    }

    fn check(&self) -> io::Result<()> {
        if (self.is_cancelled)() {
            // `Interrupted` would make `write_all` retry.
            Err(io::Error::new(ErrorKind::ConnectionAborted, "the replica is stopping"))
        } else {
            Ok(())
        }
    }
}

impl<W: Write> Write for Cancellable<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.check()?;
        self.inner.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.check()?;
        self.inner.flush()
    }
}

impl<S: Snapshot> Snapshot for Cancellable<S> {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        self.inner
            .write_to(&mut Cancellable { inner: out, is_cancelled: self.is_cancelled.clone() })
    }
}
