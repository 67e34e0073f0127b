//! Watches, which are reads that are repeated after each change of the state until they succeed.
//!
//! The caller's [`Pending`](crate::Pending) owns the closure and the permit, so dropping it frees
//! both even if the applier is idle or paused.

use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::Duration;

use littleraft_core::Instant;
use parking_lot::Mutex;

use crate::error::{ReadError, Unavailable};
use crate::runtime::panics::contain_panic;
use crate::runtime::pending::{Owned, Responder, Ticket};
use crate::workers::Workers;
use crate::workers::calls::Call;

/// The pause after a check of all watches, as a multiple of the time that it has taken.
const PAUSE_FACTOR: u32 = 4;
/// The time per watch that counts at most, so that a descheduled thread causes no long pause.
const CHECK_TIME_MAX: Duration = Duration::from_micros(1);

/// Checks a state, and returns whether the caller still waits. It is `None` after the watch ends.
type Check<M> = Option<Box<dyn FnMut(&M) -> bool + Send>>;

/// The replica's end of a watch. Dropping it fails the request.
pub(crate) struct Watch<M> {
    check: Weak<Mutex<Check<M>>>,
    ticket: Ticket,
    call: Call,
}

impl<M: 'static> Watch<M> {
    /// Returns a watch, and the part of it that the caller must own.
    pub(crate) fn new<T: Send + 'static>(
        call: Call,
        responder: Responder<T, ReadError>,
        mut find: impl FnMut(&M) -> Option<T> + Send + 'static,
    ) -> (Self, Owned) {
        let ticket = responder.ticket();
        let mut responder = Some(responder);
        let check: Check<M> = Some(Box::new(move |machine| {
            let found = catch_unwind(AssertUnwindSafe(|| find(machine)));
            if let Some(result) = found.map_err(|_| ReadError::Panicked).transpose()
                && let Some(responder) = responder.take()
            {
                responder.send(result);
            }
            responder.is_some()
        }));
        let check = Arc::new(Mutex::new(check));
        (Self { check: Arc::downgrade(&check), ticket, call }, check)
    }
}

impl<M> Watch<M> {
    /// Runs the closure, and returns whether the caller still waits.
    pub(crate) fn check(&self, machine: &M) -> bool {
        self.access(|check| check.as_mut().is_some_and(|check| check(machine))) == Some(true)
    }

    pub(crate) fn reject(self, cause: Unavailable) {
        self.ticket.reject(cause);
    }

    /// Calls `f`, unless the caller has dropped the watch. The caller never takes the lock, so its
    /// code may run under it. Both `f` and the last reference can drop the closure, which may
    /// panic.
    fn access<T>(&self, f: impl FnOnce(&mut Check<M>) -> T) -> Option<T> {
        let check = self.check.upgrade()?;
        let access = move || f(&mut check.lock());
        contain_panic("drop", access).ok()
    }
}

impl<M> Drop for Watch<M> {
    fn drop(&mut self) {
        self.access(|check| *check = None);
    }
}

/// Adds a watch, if there is one. Removes the dropped watches before the list grows, because an
/// idle replica never checks them.
pub(crate) fn add_watch<M>(watches: &mut Vec<Watch<M>>, watch: Option<Watch<M>>) {
    let Some(watch) = watch else { return };
    if watches.len() == watches.capacity() {
        watches.retain(|watch| watch.check.strong_count() > 0);
        // The spare capacity amortizes the scan.
        watches.reserve(watches.len());
    }
    watches.push(watch);
}

/// The watches of an applier. If there are many, they skip some batches of entries, so that they
/// don't delay each of them.
pub(crate) struct Watches<M> {
    pub(crate) list: Vec<Watch<M>>,
    paused_until: Instant,
    has_skipped: bool,
}

impl<M> Watches<M> {
    pub(super) fn new() -> Self {
        Self { list: Vec::new(), paused_until: Instant::ZERO, has_skipped: false }
    }

    /// Checks the watches after a change of the state, unless they are paused.
    pub(super) fn handle_change(&mut self, machine: &M, index: u64, workers: &Workers) {
        self.has_skipped = !self.list.is_empty();
        if self.has_skipped && workers.host.monotonic() >= self.paused_until {
            self.catch_up(machine, index, workers);
        }
    }

    /// Returns when [`catch_up`](Self::catch_up) is due, even without another change.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.has_skipped.then_some(self.paused_until)
    }

    /// Checks the watches if they have skipped the last change.
    pub(super) fn catch_up(&mut self, machine: &M, index: u64, workers: &Workers) {
        if mem::take(&mut self.has_skipped) {
            let (host, timer, mut current) = (&workers.host, workers.calls.pause(), None);
            let started_at = host.monotonic();
            self.list.retain(|watch| {
                // Many closures are cheaper than the clock, and come from the same place.
                if current.replace(watch.call) != Some(watch.call) {
                    timer.advance(watch.call, index, host.coarse_uptime());
                }
                watch.check(machine)
            });
            let now = host.monotonic();
            self.paused_until = now + pause(now - started_at, self.list.len());
        }
    }
}

fn pause(check_time: Duration, watches: usize) -> Duration {
    PAUSE_FACTOR * check_time.min(CHECK_TIME_MAX * watches as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_is_short_unless_there_are_many_watches() {
        let check_time = Duration::from_millis(5);
        assert_eq!(pause(check_time, 10), Duration::from_micros(40));
        assert_eq!(pause(check_time, 60_000), Duration::from_millis(20));
    }

    #[test]
    fn dropped_watches_do_not_accumulate() {
        let mut watches = Vec::new();
        let mut add = || {
            let (watch, owned) =
                Watch::new(Call::closure("read_when"), Responder::new().0, |(): &()| None::<()>);
            add_watch(&mut watches, Some(watch));
            owned
        };
        let _waiting = add();
        for _ in 0..1000 {
            drop(add());
        }
        assert!(watches.len() < 10, "{} watches remain", watches.len());
        watches.retain(|watch| watch.check(&()));
        assert_eq!(watches.len(), 1);
    }
}
