//! The procedures of the Raft loop, which cost almost nothing while none of them is woken.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::task::AtomicWaker;

/// A set of futures that only one task polls.
#[derive(Default)]
pub(super) struct Procedures {
    futures: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    has_new: bool,
    signal: Arc<Signal>,
}

/// Records a wakeup, and passes it on to the task.
#[derive(Default)]
struct Signal {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Procedures {
    pub(super) fn push(&mut self, procedure: LocalBoxFuture<'static, ()>) {
        self.futures.push(procedure);
        self.has_new = true;
    }

    /// Polls the procedures that are new or have been woken.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) {
        // In this order, a wakeup either finds the task's waker, or its flag is seen here.
        self.signal.task.register(context.waker());
        let is_woken = self.signal.is_woken.swap(false, Ordering::SeqCst);
        if !mem::take(&mut self.has_new) && !is_woken {
            return;
        }
        let waker = Waker::from(self.signal.clone());
        let context = &mut Context::from_waker(&waker);
        while self.futures.poll_next_unpin(context) == Poll::Ready(Some(())) {}
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}
