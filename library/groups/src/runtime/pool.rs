//! A pool of threads that poll tasks in the order in which they were woken.
//!
//! A task may block. If the threads are mostly blocked while tasks wait, the pool adds another, so
//! that slow groups cannot stall the others. A general-purpose pool for blocking work would
//! instead add a thread for every task of a burst, and a burst involves all groups.

use std::cell::Cell;
use std::collections::VecDeque;
use std::panic::catch_unwind;
use std::sync::Arc;
use std::time::Duration;
use std::{io, ptr, thread};

use async_task::{Runnable, ScheduleInfo, Task, WithInfo};
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::wakeups::{defer, defer_wakeups};

/// The time after which an unused thread exits, unless it is the last one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// A thread counts as mostly blocked if it starts fewer tasks than this per interval of the watchdog.
const POLLS_MIN: u64 = 10;
/// The limit of growth while tasks still start, because those may be busy rather than blocked.
const BUSY_THREADS_MAX: usize = 32;
/// The limit of growth, which a pool only reaches if as many tasks hang.
const THREADS_MAX: usize = 256;
/// The maximum number of tasks in a round, which limits how long a wakeup is deferred.
const ROUND_TASKS_MAX: usize = 256;

thread_local! {
    /// The address of this thread's pool, if that runs rounds.
    static ROUNDS_OF: Cell<usize> = const { Cell::new(0) };
    /// Whether the running task has requested to continue in its pool for blocking work.
    static WANTS_TO_BLOCK: Cell<bool> = const { Cell::new(false) };
}

/// Moves a task from [`Pool::spawn_movable`] to its other pool, if it yields now. Returns `false` if
/// it is there already.
pub(crate) fn request_blocking() -> bool {
    WANTS_TO_BLOCK.set(ROUNDS_OF.get() != 0);
    WANTS_TO_BLOCK.get()
}

#[derive(PartialEq)]
pub(super) enum Kind {
    /// One thread, which runs the queued tasks as one round, and only then wakes other threads.
    Rounds,
    /// This many threads, each of which takes one task at a time.
    Threads(usize),
}

pub(super) struct Pool {
    name: &'static str,
    kind: Kind,
    state: Mutex<State>,
    has_task: Condvar,
    has_backlog: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Runnable>,
    threads: usize,
    polls: u64,
    is_closed: bool,
}

impl State {
    /// Returns whether the pool should grow, after it has started this many `polls` in an interval.
    fn needs_thread(&self, polls: u64) -> bool {
        let limit = if polls == 0 { THREADS_MAX } else { BUSY_THREADS_MAX };
        !self.queue.is_empty() && polls < POLLS_MIN * self.threads as u64 && self.threads < limit
    }
}

impl Pool {
    pub(super) fn new(name: &'static str, kind: Kind) -> Arc<Self> {
        let (state, has_task, has_backlog) = Default::default();
        Arc::new(Self { name, kind, state, has_task, has_backlog })
    }

    /// Returns the number of threads that the pool starts without waiting.
    fn size(&self) -> usize {
        match self.kind {
            Kind::Rounds => 1,
            Kind::Threads(size) => size,
        }
    }

    /// Returns whether the caller is in a round of this pool.
    pub(super) fn is_current(&self) -> bool {
        ROUNDS_OF.get() == ptr::from_ref(self).addr()
    }

    /// Starts the first thread, so that a later lack of threads only costs time.
    pub(super) fn start(self: &Arc<Self>) -> io::Result<()> {
        self.add_thread(&mut self.state.lock())
    }

    /// Adds a thread whenever tasks have waited for `delay`, and few of them have started.
    pub(super) fn grow_after(self: &Arc<Self>, delay: Duration) -> io::Result<()> {
        let pool = self.clone();
        thread::Builder::new().name("groups-watchdog".into()).spawn(move || pool.watch(delay))?;
        Ok(())
    }

    pub(super) fn spawn(self: &Arc<Self>, future: impl Future<Output = ()> + Send + 'static) {
        let pool = self.clone();
        detach(async_task::spawn(future, move |task| pool.push(task)));
    }

    /// Runs a future here, except for each poll that follows a [request](request_blocking).
    pub(super) fn spawn_movable(
        self: &Arc<Self>,
        blocking: &Arc<Self>,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let (home, blocking) = (self.clone(), blocking.clone());
        let schedule = move |task, info: ScheduleInfo| {
            let wants_to_block = info.woken_while_running && WANTS_TO_BLOCK.take();
            if wants_to_block { blocking.push(task) } else { home.push(task) }
        };
        detach(async_task::spawn(future, WithInfo(schedule)));
    }

    /// Runs a future that is not `Send`. The pool must have one thread, and must not grow.
    pub(super) fn spawn_pinned<F: Future<Output = ()> + 'static>(
        self: &Arc<Self>,
        create: impl FnOnce() -> F + Send + 'static,
    ) {
        let pool = self.clone();
        self.spawn(async {
            detach(async_task::spawn_local(create(), move |task| pool.push(task)))
        });
    }

    /// Makes the threads exit. No task may be left.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.has_task.notify_all();
        self.has_backlog.notify_all();
    }

    fn push(self: &Arc<Self>, task: Runnable) {
        self.state.lock().queue.push_back(task);
        if !self.is_current() && !defer(self) {
            self.wake(1);
        }
    }

    /// Wakes the threads for a number of new `tasks`. Any threads beyond the pool's size exist only
    /// to replace blocked ones, so the watchdog wakes those.
    pub(super) fn wake(self: &Arc<Self>, tasks: usize) {
        let mut unassigned = tasks;
        while unassigned > tasks.saturating_sub(self.size()) && self.wake_one() {
            unassigned -= 1;
        }
        if unassigned > 0 {
            self.has_backlog.notify_one();
        }
    }

    /// Returns whether a thread was idle, or could be added.
    fn wake_one(self: &Arc<Self>) -> bool {
        self.has_task.notify_one() || {
            let mut state = self.state.lock();
            state.threads < self.size() && self.add_thread(&mut state).is_ok()
        }
    }

    fn add_thread(self: &Arc<Self>, state: &mut State) -> io::Result<()> {
        let pool = self.clone();
        thread::Builder::new().name(self.name.into()).spawn(move || pool.work())?;
        state.threads += 1;
        Ok(())
    }

    fn work(&self) {
        if self.kind == Kind::Rounds {
            ROUNDS_OF.set(ptr::from_ref(self).addr());
        }
        let mut state = self.state.lock();
        while !state.is_closed {
            if self.kind == Kind::Rounds && !state.queue.is_empty() {
                let count = state.queue.len().min(ROUND_TASKS_MAX);
                let round: Vec<_> = state.queue.drain(..count).collect();
                MutexGuard::unlocked(&mut state, || {
                    defer_wakeups(|| round.into_iter().for_each(run))
                });
            } else if let Some(task) = state.queue.pop_front() {
                state.polls += 1;
                MutexGuard::unlocked(&mut state, || run(task));
            } else if self.has_task.wait_for(&mut state, IDLE_TIMEOUT).timed_out()
                && state.queue.is_empty()
                && state.threads > 1
            {
                break;
            }
        }
        state.threads -= 1;
    }

    fn watch(self: &Arc<Self>, delay: Duration) {
        let mut state = self.state.lock();
        while !state.is_closed {
            if state.queue.is_empty() {
                self.has_backlog.wait(&mut state);
            }
            let has_waited = !state.queue.is_empty();
            let polls = state.polls;
            MutexGuard::unlocked(&mut state, || thread::sleep(delay));
            if has_waited
                && state.needs_thread(state.polls - polls)
                && !self.has_task.notify_one()
                && let Err(error) = self.add_thread(&mut state)
            {
                tracing::debug!(%error, "cannot add a thread");
            }
        }
    }
}

/// A panic ends only its task, and the panic hook has reported it.
fn run(task: Runnable) {
    drop(catch_unwind(|| task.run()));
}

fn detach((runnable, task): (Runnable, Task<()>)) {
    task.detach();
    runnable.schedule();
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use littleraft::internal::yield_now;
    use littleraft_test_support::until;

    use super::*;

    #[test]
    fn pool_grows_for_tasks_that_block_briefly() {
        let pool = Pool::new("test", Kind::Threads(1));
        pool.start().unwrap();
        // A task starts in every interval, even on a busy host.
        pool.grow_after(Duration::from_millis(200)).unwrap();
        let is_done = Arc::new(AtomicBool::new(false));
        for is_done in vec![is_done.clone(); 8] {
            pool.spawn(async move {
                while !is_done.load(Ordering::Relaxed) {
                    thread::sleep(Duration::from_millis(40));
                    yield_now().await;
                }
            });
        }
        until("the pool to grow", || pool.state.lock().threads >= 4);
        is_done.store(true, Ordering::Relaxed);
        until("the queue to drain", || pool.state.lock().queue.is_empty());
        pool.close();
    }
}
