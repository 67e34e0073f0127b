//! The answer that comes later: a future for any executor, and something to wait on for threads.

use std::cell::Cell;
use std::fmt;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

/// The result of an operation in progress. Await it on any executor, or block with
/// [`wait`](Self::wait).
///
/// The operation runs whether or not it is polled, and dropping a `Pending` does not cancel it. It
/// always resolves, even if the replica stops or panics.
#[must_use = "dropping this loses the outcome, though the operation goes on"]
pub struct Pending<T, E> {
    slot: Arc<Slot<Result<T, E>>>,
}

impl<T, E> Pending<T, E> {
    /// Blocks the current thread until the operation completes. In async code, use `.await`.
    ///
    /// # Errors
    /// The error of the operation.
    ///
    /// # Panics
    /// If it would block inside `apply` or a read closure, because that would deadlock.
    pub fn wait(self) -> Result<T, E> {
        assert!(
            !is_replica_thread() || self.is_ready(),
            "a state machine or a read waits for a replica, which waits for it: wait elsewhere"
        );
        loop {
            if let Some(outcome) = self.slot.take_or(|| Listener::Thread(thread::current())) {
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
        let begun = Instant::now();
        loop {
            if let Some(outcome) = self.slot.take_or(|| Listener::Thread(thread::current())) {
                return Ok(outcome);
            }
            let left = timeout.saturating_sub(begun.elapsed());
            if left.is_zero() {
                return Err(self);
            }
            thread::park_timeout(left);
        }
    }

    /// Returns whether the operation has completed, so that waiting would not block.
    pub fn is_ready(&self) -> bool {
        matches!(*self.slot.lock(), Stage::Done(_) | Stage::Expired(_))
    }
}

thread_local! {
    static IS_REPLICA_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Marks this thread as a replica's own. Such a thread must never wait for a replica, which could wait for it.
pub fn enter_replica_thread() {
    IS_REPLICA_THREAD.set(true);
}

/// Whether this thread is a replica's own.
pub(crate) fn is_replica_thread() -> bool {
    IS_REPLICA_THREAD.get()
}

/// Runs a future to completion on this thread.
///
/// # Panics
/// On a replica's own threads, where it could deadlock.
pub fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    assert!(
        !is_replica_thread(),
        "a state machine or a read must not wait for a replica"
    );
    let waker = Arc::new(Unpark(thread::current())).into();
    let mut future = std::pin::pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

impl<T, E> Future for Pending<T, E> {
    type Output = Result<T, E>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self
            .slot
            .take_or(|| Listener::Task(context.waker().clone()))
        {
            Some(outcome) => Poll::Ready(outcome),
            None => Poll::Pending,
        }
    }
}

impl<T, E> fmt::Debug for Pending<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending")
            .field("ready", &self.is_ready())
            .finish()
    }
}

/// An error type with a value for "nobody will answer this any more".
pub trait Abandoned {
    /// The error for an operation that nobody will answer.
    fn abandoned() -> Self;
}

/// The other end of a [`Pending`]: its owner must answer.
///
/// Invariant: each is answered exactly once. Sending consumes it, and dropping it sends [`Abandoned::abandoned`].
pub struct Answer<T, E: Abandoned> {
    slot: Option<Arc<Slot<Result<T, E>>>>,
}

impl<T, E: Abandoned> Answer<T, E> {
    /// Both ends.
    pub fn new() -> (Self, Pending<T, E>) {
        let slot = Arc::new(Slot::new());
        let pending = Pending { slot: slot.clone() };
        (Self { slot: Some(slot) }, pending)
    }

    /// Whether anybody could still look at it.
    pub fn is_awaited(&self) -> bool {
        Arc::strong_count(self.slot()) > 1
    }

    fn slot(&self) -> &Arc<Slot<Result<T, E>>> {
        let slot = self.slot.as_ref();
        slot.expect("an answer holds its slot until it is sent")
    }

    /// Ends the operation and wakes its user. Call it with no lock held.
    pub fn send(mut self, outcome: Result<T, E>) {
        if let Some(slot) = self.slot.take() {
            slot.end(outcome);
        }
    }
}

/// An [`Answer`] as the engine sees it, whatever the type of its result.
pub trait Wait<E> {
    /// Returns the handle by which the deadline ends the wait.
    fn expirable(&self) -> Arc<dyn Expirable>;
    /// Sets the error with which the deadline ends the wait. At first that is [`Abandoned::abandoned`].
    fn set_timeout_error(&self, error: E);
    /// Whether the deadline has ended the wait.
    fn is_over(&self) -> bool;
}

impl<T: Send + 'static, E: Abandoned + Send + 'static> Wait<E> for Answer<T, E> {
    fn expirable(&self) -> Arc<dyn Expirable> {
        self.slot().clone()
    }

    fn set_timeout_error(&self, error: E) {
        if let Stage::Open(_, timeout_error) = &mut *self.slot().lock() {
            *timeout_error = Some(Err(error));
        }
    }

    fn is_over(&self) -> bool {
        self.slot().is_over()
    }
}

/// A wait that can be ended before its answer is there. The answer is dropped then.
pub trait Expirable: Send + Sync {
    /// Ends the wait, unless it has ended. Returns its user, who must be woken.
    fn expire(&self) -> Option<Listener>;
    /// Whether it has ended.
    fn is_over(&self) -> bool;
}

impl<T: Send, E: Abandoned + Send> Expirable for Slot<Result<T, E>> {
    fn expire(&self) -> Option<Listener> {
        let mut stage = self.lock();
        let Stage::Open(listener, timeout_error) = &mut *stage else {
            return None;
        };
        let listener = std::mem::replace(listener, Listener::Nobody);
        *stage = Stage::Expired(timeout_error.take().or_else(|| Some(Err(E::abandoned()))));
        Some(listener)
    }

    fn is_over(&self) -> bool {
        !matches!(*self.lock(), Stage::Open(..))
    }
}

impl<T, E: Abandoned> Drop for Answer<T, E> {
    fn drop(&mut self) {
        if let Some(slot) = self.slot.take() {
            slot.end(Err(E::abandoned()));
        }
    }
}

impl<T, E: Abandoned> fmt::Debug for Answer<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Answer")
    }
}

struct Slot<V> {
    stage: Mutex<Stage<V>>,
}

enum Stage<V> {
    /// With the outcome that the deadline would give.
    Open(Listener, Option<V>),
    Done(V),
    Taken,
    /// Ended before its answer was there, which is still to come and will be dropped.
    Expired(Option<V>),
}

/// The user who waits at this moment.
pub enum Listener {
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
            stage: Mutex::new(Stage::Open(Listener::Nobody, None)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Stage<V>> {
        self.stage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, value: V) {
        let mut stage = self.lock();
        if matches!(*stage, Stage::Expired(_)) {
            return;
        }
        let before = std::mem::replace(&mut *stage, Stage::Done(value));
        drop(stage);
        let Stage::Open(listener, _) = before else {
            panic!("an operation ended twice");
        };
        listener.wake();
    }

    /// Takes the outcome, if it is there. Otherwise registers the listener.
    fn take_or(&self, listener: impl FnOnce() -> Listener) -> Option<V> {
        let mut stage = self.lock();
        match &mut *stage {
            Stage::Open(known, _) => {
                *known = listener();
                None
            }
            Stage::Done(_) => match std::mem::replace(&mut *stage, Stage::Taken) {
                Stage::Done(value) => Some(value),
                _ => unreachable!("matched above, under the lock"),
            },
            Stage::Expired(value) if value.is_some() => value.take(),
            Stage::Taken | Stage::Expired(_) => {
                panic!("a Pending was polled after it had given its outcome")
            }
        }
    }
}

impl Listener {
    /// Call it with no lock held.
    pub(crate) fn wake(self) {
        match self {
            Self::Nobody => {}
            // An executor that is gone may panic. That is no reason for this replica to stop, nor for others to wait.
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
    fn a_dropped_answer_ends_its_pending() {
        let (answer, pending) = Answer::<u8, Gone>::new();
        drop(answer);
        assert_eq!(pending.wait(), Err(Gone));
    }

    #[test]
    fn a_wait_that_was_ended_early_stays_ended() {
        let (answer, pending) = Answer::<u8, Gone>::new();
        let limit = answer.expirable();
        let waiting = thread::spawn(move || pending.wait());
        limit.expire().into_iter().for_each(Listener::wake);
        limit.expire().into_iter().for_each(Listener::wake);
        assert_eq!(waiting.join().expect("no panic"), Err(Gone));
        assert!(limit.is_over());
        answer.send(Ok(7));
        let (answer, pending) = Answer::<u8, Gone>::new();
        let limit = answer.expirable();
        answer.send(Ok(7));
        limit.expire().into_iter().for_each(Listener::wake);
        assert_eq!(pending.wait(), Ok(7));
    }

    #[test]
    fn a_timeout_gives_the_pending_back() {
        let (answer, pending) = Answer::<u8, Gone>::new();
        let pending = pending
            .wait_timeout(Duration::from_millis(1))
            .expect_err("nothing was sent yet");
        let waiting = thread::spawn(move || pending.wait());
        answer.send(Ok(7));
        assert_eq!(waiting.join().expect("no panic"), Ok(7));
    }

    /// A waker may look at what it wakes for, at once and on the same thread.
    #[test]
    fn no_lock_is_held_while_a_task_is_woken() {
        struct Looks {
            pending: Mutex<Option<Pending<u8, Gone>>>,
            saw: std::sync::mpsc::Sender<bool>,
        }
        impl std::task::Wake for Looks {
            fn wake(self: Arc<Self>) {
                let pending = self.pending.lock().expect("no panic");
                let is_ready = pending.as_ref().is_some_and(Pending::is_ready);
                self.saw.send(is_ready).expect("the test listens");
            }
        }
        let (saw, seen) = std::sync::mpsc::channel();
        let looks = Arc::new(Looks {
            pending: Mutex::new(None),
            saw,
        });
        let waker = Waker::from(looks.clone());
        let (answer, mut pending) = Answer::<u8, Gone>::new();
        let polled = Pin::new(&mut pending).poll(&mut Context::from_waker(&waker));
        assert!(polled.is_pending());
        *looks.pending.lock().expect("no panic") = Some(pending);
        thread::spawn(move || answer.send(Ok(1)));
        let is_ready = seen.recv_timeout(Duration::from_secs(20));
        assert_eq!(is_ready, Ok(true), "the waker was held up");
    }

    #[test]
    fn a_waker_that_panics_harms_nobody_else() {
        struct Panics;
        impl std::task::Wake for Panics {
            fn wake(self: Arc<Self>) {
                panic!("its executor is gone");
            }
        }
        let (answer, mut pending) = Answer::<u8, Gone>::new();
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
    fn a_task_is_woken_once_the_answer_is_there() {
        let count = Arc::new(Count::default());
        let waker = Waker::from(count.clone());
        let mut context = Context::from_waker(&waker);
        let (answer, mut pending) = Answer::<u8, Gone>::new();
        assert!(Pin::new(&mut pending).poll(&mut context).is_pending());
        answer.send(Ok(1));
        assert_eq!(count.0.load(Ordering::SeqCst), 1);
        assert_eq!(
            Pin::new(&mut pending).poll(&mut context),
            Poll::Ready(Ok(1))
        );
    }
}
