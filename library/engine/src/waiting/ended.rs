//! Waits that have ended, of whatever kind.

/// Waits that have ended, each with its outcome, in the order in which their owners are woken.
///
/// Waking runs code of users and executors, so it comes last in a step, with no lock held. Such code must not block:
/// the replica waits for it.
#[derive(Default)]
pub struct EndedWaits(Vec<Box<dyn FnOnce() + Send>>);

impl EndedWaits {
    /// `wake` gives one owner its outcome.
    pub(crate) fn add(&mut self, wake: impl FnOnce() + Send + 'static) {
        self.0.push(Box::new(wake));
    }

    /// Gives all owners their outcomes.
    pub fn wake_all(self) {
        self.0.into_iter().for_each(|wake| wake());
    }
}
