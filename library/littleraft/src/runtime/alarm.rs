//! Timers that outlive a wait.
//!
//! Setting and cancelling a timer for each wait is expensive on a host that many replicas share.
//! Most waits end before their deadline, and the next deadline is usually later, so an alarm keeps
//! its timer and only replaces it once it has fired.

use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use littleraft_core::Instant;

use super::host::Host;

/// Wakes one task at a deadline, and possibly before. It has two timers, so that a close deadline
/// does not displace a distant one.
#[derive(Default)]
pub(crate) struct Alarm([Option<Timer>; 2]);

struct Timer {
    deadline: Instant,
    /// The time by which the host fires the timer. See [`Host::sleep_until`].
    latest: Instant,
    future: BoxFuture<'static, ()>,
}

impl Alarm {
    /// Returns whether `deadline` has come, and otherwise wakes the task by then.
    pub(crate) fn poll(
        &mut self,
        context: &mut Context<'_>,
        host: &dyn Host,
        deadline: Instant,
    ) -> Poll<()> {
        let now = host.monotonic();
        for slot in &mut self.0 {
            let has_fired = |timer: &mut Timer| timer.deadline <= now && timer.poll(context);
            if slot.take_if(has_fired).is_some_and(|timer| timer.deadline >= deadline) {
                return Poll::Ready(());
            }
        }
        let is_in_time = |timer: &Timer| timer.deadline == deadline || timer.latest <= deadline;
        if self.0.iter().flatten().any(is_in_time) {
            return Poll::Pending;
        }
        let latest = deadline + (deadline - now) / 8;
        let mut timer = Timer { deadline, latest, future: host.sleep_until(deadline) };
        if timer.poll(context) {
            return Poll::Ready(());
        }
        let closest = self.0.iter_mut().min_by_key(|slot| slot.as_ref().map(|old| old.deadline));
        *closest.expect("alarm should have slots") = Some(timer);
        Poll::Pending
    }

    /// Cancels the timers, so that they cause no early wakeup.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

impl Timer {
    fn poll(&mut self, context: &mut Context<'_>) -> bool {
        self.future.poll_unpin(context).is_ready()
    }
}
