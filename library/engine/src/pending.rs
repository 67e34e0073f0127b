//! The result of an asynchronous operation, which can be awaited on any executor or waited for on a
//! thread.

use std::cell::Cell;
use std::fmt;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

/// The result of an operation in progress. Await it on any executor, or block with
/// [`wait`](Self::wait).
///
/// The operation runs whether or not the `Pending` is polled, and dropping the `Pending` does not
/// cancel the operation, except for a read that has not run yet. A `Pending` always resolves, even
/// if the replica stops or panics.
#[must_use = "dropping this discards the result, and cancels only a read"]
pub struct Pending<T, E> {
    slot: Arc<Slot<Result<T, E>>>,
}

impl<T, E> Pending<T, E> {
    /// Blocks the current thread until the operation completes. In async code, use `.await`.
    ///
    /// # Errors
    ///
    /// Returns the operation's error.
    ///
    /// # Panics
    ///
    /// Panics if it would block inside `apply` or a read closure, because that would deadlock.
    pub fn wait(self) -> Result<T, E> {
        assert!(
            !IS_REPLICA_THREAD.get() || self.is_ready(),
            "cannot wait for a replica inside a state machine or a read closure, because that \
             would deadlock"
        );
        loop {
            if let Some(outcome) = self.slot.take_or(|| Wakeup::Thread(thread::current())) {
                return outcome;
            }
            thread::park();
        }
    }

    /// Blocks like [`wait`](Self::wait), but for at most `timeout`.
    ///
    /// # Errors
    /// Returns `self` after the timeout. The operation continues, and can be awaited again.
    pub fn wait_timeout(self, timeout: Duration) -> Result<Result<T, E>, Self> {
        let started_at = Instant::now();
        loop {
            if let Some(outcome) = self.slot.take_or(|| Wakeup::Thread(thread::current())) {
                return Ok(outcome);
            }
            let left = timeout.saturating_sub(started_at.elapsed());
            if left.is_zero() {
                return Err(self);
            }
            thread::park_timeout(left);
        }
    }

    /// Returns whether the operation has completed, so that waiting would not block.
    pub fn is_ready(&self) -> bool {
        matches!(
            *self.slot.lock(),
            SlotState::Done(_) | SlotState::Expired(_)
        )
    }
}

thread_local! {
    static IS_REPLICA_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Sets whether the current thread is running a replica. Blocking on a replica from such a thread
/// could deadlock.
pub fn set_replica_thread(is_replica_thread: bool) {
    IS_REPLICA_THREAD.set(is_replica_thread);
}

impl<T, E> Future for Pending<T, E> {
    type Output = Result<T, E>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.slot.take_or(|| Wakeup::Task(context.waker().clone())) {
            Some(outcome) => Poll::Ready(outcome),
            None => Poll::Pending,
        }
    }
}

impl<T, E> Drop for Pending<T, E> {
    fn drop(&mut self) {
        self.slot.is_dropped.store(true, Ordering::Relaxed);
    }
}

impl<T, E> fmt::Debug for Pending<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending")
            .field("ready", &self.is_ready())
            .finish()
    }
}

/// An error type that can represent an abandoned operation.
pub trait Abandoned {
    /// Returns the error for an operation that will never be answered.
    fn abandoned() -> Self;
}

/// The sending half of a [`Pending`].
///
/// Each `Pending` receives exactly one result. Sending a result consumes the `Responder`, and
/// dropping it sends [`Abandoned::abandoned`].
pub struct Responder<T, E: Abandoned> {
    slot: Option<Arc<Slot<Result<T, E>>>>,
}

impl<T, E: Abandoned> Responder<T, E> {
    /// Creates both halves.
    pub fn new() -> (Self, Pending<T, E>) {
        let slot = Arc::new(Slot::new());
        let pending = Pending { slot: slot.clone() };
        (Self { slot: Some(slot) }, pending)
    }

    /// Returns whether the result can still be received.
    pub fn is_awaited(&self) -> bool {
        !self.slot().is_dropped.load(Ordering::Relaxed)
    }

    fn slot(&self) -> &Arc<Slot<Result<T, E>>> {
        let slot = self.slot.as_ref();
        slot.expect("slot should exist until the answer is sent")
    }

    /// Completes the operation and wakes the caller. No lock may be held during this call.
    pub fn send(mut self, outcome: Result<T, E>) {
        if let Some(slot) = self.slot.take() {
            slot.end(outcome);
        }
    }
}

/// The engine's view of a [`Responder`], independent of its result type.
pub trait Wait<E> {
    /// Returns a handle that can time out the operation.
    fn expirable(&self) -> Arc<dyn Expirable>;
    /// Sets the error to return on timeout. The default is [`Abandoned::abandoned`].
    fn set_timeout_error(&self, error: E);
    /// Returns whether the operation has timed out.
    fn is_over(&self) -> bool;
    /// Returns whether the operation has neither timed out nor been dropped by its caller.
    fn is_awaited(&self) -> bool;
}

impl<T: Send + 'static, E: Abandoned + Send + 'static> Wait<E> for Responder<T, E> {
    fn expirable(&self) -> Arc<dyn Expirable> {
        self.slot().clone()
    }

    fn set_timeout_error(&self, error: E) {
        if let SlotState::Open(_, timeout_error) = &mut *self.slot().lock() {
            *timeout_error = Some(Err(error));
        }
    }

    fn is_over(&self) -> bool {
        self.slot().is_over()
    }

    fn is_awaited(&self) -> bool {
        !self.slot().is_over() && Responder::is_awaited(self)
    }
}

/// An operation that can time out. An answer that arrives later is dropped.
pub trait Expirable: Send + Sync {
    /// Times out the operation, unless it has completed. Returns the listener to wake.
    fn expire(&self) -> Option<Wakeup>;
    /// Returns whether the operation has completed or timed out.
    fn is_over(&self) -> bool;
}

impl<T: Send, E: Abandoned + Send> Expirable for Slot<Result<T, E>> {
    fn expire(&self) -> Option<Wakeup> {
        let mut stage = self.lock();
        let SlotState::Open(listener, timeout_error) = &mut *stage else {
            return None;
        };
        let listener = std::mem::replace(listener, Wakeup::Nobody);
        *stage = SlotState::Expired(timeout_error.take().or_else(|| Some(Err(E::abandoned()))));
        Some(listener)
    }

    fn is_over(&self) -> bool {
        !matches!(*self.lock(), SlotState::Open(..))
    }
}

impl<T, E: Abandoned> Drop for Responder<T, E> {
    fn drop(&mut self) {
        if let Some(slot) = self.slot.take() {
            slot.end(Err(E::abandoned()));
        }
    }
}

impl<T, E: Abandoned> fmt::Debug for Responder<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Responder")
    }
}

struct Slot<V> {
    /// Whether the `Pending` has been dropped.
    is_dropped: AtomicBool,
    stage: Mutex<SlotState<V>>,
}

enum SlotState<V> {
    /// Pending, with the outcome to use on timeout.
    Open(Wakeup, Option<V>),
    Done(V),
    Taken,
    /// The operation has timed out. Its result has not arrived yet, and will be dropped when it
    /// does.
    Expired(Option<V>),
}

/// The task or thread that is waiting for a result.
#[derive(Debug)]
pub enum Wakeup {
    /// No caller is waiting yet.
    Nobody,
    /// An async task.
    Task(Waker),
    /// A blocked thread.
    Thread(Thread),
}

impl<V> Slot<V> {
    fn new() -> Self {
        Self {
            is_dropped: AtomicBool::new(false),
            stage: Mutex::new(SlotState::Open(Wakeup::Nobody, None)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, SlotState<V>> {
        self.stage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, value: V) {
        let mut stage = self.lock();
        if matches!(*stage, SlotState::Expired(_)) {
            return;
        }
        let before = std::mem::replace(&mut *stage, SlotState::Done(value));
        drop(stage);
        let SlotState::Open(listener, _) = before else {
            panic!("an operation completed twice");
        };
        listener.wake();
    }

    /// Takes the outcome if it is ready, and registers the listener otherwise.
    fn take_or(&self, listener: impl FnOnce() -> Wakeup) -> Option<V> {
        let mut stage = self.lock();
        match &mut *stage {
            SlotState::Open(known, _) => {
                *known = listener();
                None
            }
            SlotState::Done(_) => match std::mem::replace(&mut *stage, SlotState::Taken) {
                SlotState::Done(value) => Some(value),
                _ => unreachable!("matched above, under the lock"),
            },
            SlotState::Expired(value) if value.is_some() => value.take(),
            SlotState::Taken | SlotState::Expired(_) => {
                panic!("`Pending` polled after completion")
            }
        }
    }
}

impl Wakeup {
    /// Wakes the listener. No lock may be held during this call.
    pub(crate) fn wake(self) {
        match self {
            Self::Nobody => {}
            // Catch panics, because waking a task may panic if its executor has shut down. Such a
            // panic must not affect the replica or other callers.
            Self::Task(waker) => drop(catch_unwind(AssertUnwindSafe(|| waker.wake()))),
            Self::Thread(thread) => thread.unpark(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[derive(Debug, PartialEq)]
    struct Gone;
    impl Abandoned for Gone {
        fn abandoned() -> Self {
            Gone
        }
    }

    #[test]
    fn dropped_answer_resolves_its_pending() {
        let (answer, pending) = Responder::<u8, Gone>::new();
        drop(answer);
        assert_eq!(pending.wait(), Err(Gone));
    }

    #[test]
    fn first_of_timeout_and_answer_wins() {
        let (answer, pending) = Responder::<u8, Gone>::new();
        let limit = answer.expirable();
        let waiting = thread::spawn(move || pending.wait());
        limit.expire().into_iter().for_each(Wakeup::wake);
        limit.expire().into_iter().for_each(Wakeup::wake);
        assert_eq!(waiting.join().expect("thread should not panic"), Err(Gone));
        assert!(limit.is_over());
        answer.send(Ok(7));
        let (answer, pending) = Responder::<u8, Gone>::new();
        let limit = answer.expirable();
        answer.send(Ok(7));
        limit.expire().into_iter().for_each(Wakeup::wake);
        assert_eq!(pending.wait(), Ok(7));
    }

    #[test]
    fn wait_timeout_returns_the_pending() {
        let (answer, pending) = Responder::<u8, Gone>::new();
        let pending = pending
            .wait_timeout(Duration::from_millis(1))
            .expect_err("wait should time out");
        let waiting = thread::spawn(move || pending.wait());
        answer.send(Ok(7));
        assert_eq!(waiting.join().expect("thread should not panic"), Ok(7));
    }

    /// A waker may poll the future immediately, on the same thread.
    #[test]
    fn no_lock_is_held_while_a_task_is_woken() {
        struct LockProbe {
            pending: Mutex<Option<Pending<u8, Gone>>>,
            saw: std::sync::mpsc::Sender<bool>,
        }
        impl std::task::Wake for LockProbe {
            fn wake(self: Arc<Self>) {
                let pending = self.pending.lock().expect("mutex should not be poisoned");
                let is_ready = pending.as_ref().is_some_and(Pending::is_ready);
                self.saw.send(is_ready).expect("receiver should be alive");
            }
        }
        let (saw, seen) = std::sync::mpsc::channel();
        let probe = Arc::new(LockProbe {
            pending: Mutex::new(None),
            saw,
        });
        let waker = Waker::from(probe.clone());
        let (answer, mut pending) = Responder::<u8, Gone>::new();
        let polled = Pin::new(&mut pending).poll(&mut Context::from_waker(&waker));
        assert!(polled.is_pending());
        *probe.pending.lock().expect("mutex should not be poisoned") = Some(pending);
        thread::spawn(move || answer.send(Ok(1)));
        let is_ready = seen.recv_timeout(Duration::from_secs(20));
        assert_eq!(is_ready, Ok(true), "the waker should not block");
    }

    #[test]
    fn panicking_waker_is_contained() {
        struct Panics;
        impl std::task::Wake for Panics {
            fn wake(self: Arc<Self>) {
                panic!("executor has shut down");
            }
        }
        let (answer, mut pending) = Responder::<u8, Gone>::new();
        let waker = Waker::from(Arc::new(Panics));
        let polled = Pin::new(&mut pending).poll(&mut Context::from_waker(&waker));
        assert!(polled.is_pending());
        answer.send(Ok(7));
        assert_eq!(pending.wait(), Ok(7));
    }

    #[derive(Default)]
    struct Count(AtomicUsize);
    impl std::task::Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }
    #[test]
    fn task_is_woken_by_the_answer() {
        let count = Arc::new(Count::default());
        let waker = Waker::from(count.clone());
        let mut context = Context::from_waker(&waker);
        let (answer, mut pending) = Responder::<u8, Gone>::new();
        assert!(Pin::new(&mut pending).poll(&mut context).is_pending());
        answer.send(Ok(1));
        assert_eq!(count.0.load(Ordering::SeqCst), 1);
        assert_eq!(
            Pin::new(&mut pending).poll(&mut context),
            Poll::Ready(Ok(1))
        );
    }
}
