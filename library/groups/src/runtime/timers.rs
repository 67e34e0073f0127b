//! The timers of all groups, which one thread fires.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{io, mem, thread};

use littleraft::internal::{Host, RealHost};
use littleraft_core::Instant;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::wakeups::defer_wakeups;

/// A deadline that is at least this far away is rounded up to a multiple of [`GRID_NANOS`], so that
/// the heartbeats of many groups share a wakeup and a frame. Short election timeouts stay random.
const ROUNDED_DELAY_MIN: Duration = Duration::from_millis(800);
const GRID_NANOS: u64 = 100_000_000;
/// The longest sleep, because the thread's own timeout does not advance during a suspension.
const SLEEP_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Timers {
    state: Mutex<State>,
    has_changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The waiting timers, by deadline and id.
    wakers: BTreeMap<(Instant, u64), Waker>,
    last_id: u64,
    /// The time until which the thread sleeps.
    wakes_at: Instant,
    is_closed: bool,
}

impl Timers {
    pub(super) fn start(self: &Arc<Self>) -> io::Result<()> {
        let timers = self.clone();
        thread::Builder::new().name("groups-timers".into()).spawn(move || timers.run()).map(drop)
    }

    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.has_changed.notify_one();
    }

    pub(super) fn sleep_until(self: &Arc<Self>, deadline: Instant) -> Timer {
        Timer { timers: self.clone(), deadline, key: None }
    }

    fn run(&self) {
        let mut state = self.state.lock();
        while !state.is_closed {
            let now = RealHost.monotonic();
            let later = state.wakers.split_off(&(now, u64::MAX));
            let due = mem::replace(&mut state.wakers, later);
            if due.is_empty() {
                let first = state.wakers.keys().next();
                let delay = first.map_or(SLEEP_MAX, |(at, _)| SLEEP_MAX.min(*at - now));
                state.wakes_at = now + delay;
                self.has_changed.wait_for(&mut state, delay);
            } else {
                let wake = || due.into_values().for_each(Waker::wake);
                MutexGuard::unlocked(&mut state, || defer_wakeups(wake));
            }
        }
    }
}

pub(super) struct Timer {
    timers: Arc<Timers>,
    deadline: Instant,
    /// Set by the first poll.
    key: Option<(Instant, u64)>,
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Self { timers, deadline, key } = self.get_mut();
        let fires_at = match *deadline - RealHost.monotonic() {
            Duration::ZERO => return Poll::Ready(()),
            delay if delay < ROUNDED_DELAY_MIN => *deadline,
            _ => Instant::from_nanos(
                deadline.as_nanos().div_ceil(GRID_NANOS).saturating_mul(GRID_NANOS),
            ),
        };
        let mut state = timers.state.lock();
        state.last_id += 1;
        let key = *key.get_or_insert((fires_at, state.last_id));
        state.wakers.insert(key, context.waker().clone());
        if key.0 < state.wakes_at {
            state.wakes_at = key.0;
            timers.has_changed.notify_one();
        }
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(key) = &self.key {
            // Dropping a waker may schedule its task, so the lock is released first.
            let waker = self.timers.state.lock().wakers.remove(key);
            drop(waker);
        }
    }
}
