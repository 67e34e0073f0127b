//! Deferred completion of requests of any kind.

/// Completed requests and their outcomes, in the order in which their callers are woken.
///
/// Waking a caller runs user and executor code, so callers are woken at the end of a step, with no
/// lock held. That code runs on a thread of the replica, and so must not block.
#[derive(Default)]
pub struct Completions(Vec<Box<dyn FnOnce() + Send>>);

littleraft_core::impl_debug!(Completions);

impl Completions {
    /// Adds a callback that delivers one outcome.
    pub(crate) fn add(&mut self, wake: impl FnOnce() + Send + 'static) {
        self.0.push(Box::new(wake));
    }

    /// Delivers all outcomes.
    pub fn wake_all(self) {
        self.0.into_iter().for_each(|wake| wake());
    }
}
