//! Defers the wakeups of threads to the end of a batch of work.
//!
//! A thread that is woken for the first task of a batch would preempt its waker, run that one task,
//! and sleep again.

use std::cell::RefCell;
use std::sync::Arc;

use super::pool::Pool;

thread_local! {
    /// The pools that have received tasks during [`defer_wakeups`], each with their number.
    static DEFERRED: RefCell<Option<Vec<(Arc<Pool>, usize)>>> = const { RefCell::new(None) };
}

/// Runs `work`, and only then wakes the threads of the tasks that it has scheduled. After it has
/// scheduled one, `work` must not block.
pub(crate) fn defer_wakeups(work: impl FnOnce()) {
    let _outer = Deferral(DEFERRED.replace(Some(Vec::new())));
    work();
}

/// Records that `pool` has a new task, and returns whether its wakeup is deferred.
pub(super) fn defer(pool: &Arc<Pool>) -> bool {
    let record = |deferred: &RefCell<Option<Vec<(Arc<Pool>, usize)>>>| {
        let Some(pools) = &mut *deferred.borrow_mut() else { return false };
        match pools.iter_mut().find(|(known, _)| Arc::ptr_eq(known, pool)) {
            Some((_, tasks)) => *tasks += 1,
            None => pools.push((pool.clone(), 1)),
        }
        true
    };
    // The destructor of another thread-local value may wake a task.
    DEFERRED.try_with(record).unwrap_or(false)
}

/// Holds the list of an enclosing call. Dropping it wakes the threads, even after a panic.
struct Deferral(Option<Vec<(Arc<Pool>, usize)>>);

impl Drop for Deferral {
    fn drop(&mut self) {
        for (pool, tasks) in DEFERRED.replace(self.0.take()).into_iter().flatten() {
            pool.wake(tasks);
        }
    }
}
