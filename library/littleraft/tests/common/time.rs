//! Lets synchronous tests use the test cluster of `littleraft-testing`, and the same helpers on
//! virtual and on real time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::{pending, poll_fn};
use std::ops::Deref;
use std::pin::pin;
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use std::{mem, thread};

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use littleraft::Pending;
use littleraft_test_support::Watchdog;
use littleraft_testing::{App, Test, TestCluster};
use tokio::runtime::{self, Runtime};
use tokio::sync::oneshot;

use super::{Journal, TIMEOUT};

thread_local! {
    /// Stays entered, so that the replicas' handles can read its clock between two waits.
    static RUNTIME: &'static Runtime = {
        let runtime = runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = Box::leak(Box::new(runtime.unwrap()));
        mem::forget(runtime.enter());
        runtime
    };
    /// The future that runs each [`VirtualTime`] of this thread, and its cluster.
    static RUNS: RefCell<BTreeMap<u64, (LocalBoxFuture<'static, ()>, TestCluster<Journal>)>> =
        const { RefCell::new(BTreeMap::new()) };
}

/// A test cluster without replicas. While it exists, [`test_builder`](super::test_builder) puts
/// each replica on the host with its id, and all waits of this thread advance the virtual time.
pub struct VirtualTime {
    number: u64,
    cluster: TestCluster<Journal>,
    /// Detects code that blocks the thread, and thereby the virtual time.
    _watchdog: Watchdog,
}

impl VirtualTime {
    pub fn start() -> Self {
        let (sender, mut receiver) = oneshot::channel();
        let mut sender = Some(sender);
        let test = Test::new(App::new(Journal::default)).replicas(0);
        let test = test.time_limit(Duration::from_secs(3600));
        let mut run = test
            .run(async move |cluster| {
                sender.take().unwrap().send(cluster).unwrap();
                pending().await
            })
            .boxed_local();
        let cluster = block_on(async {
            tokio::select! {
                biased;
                () = &mut run => unreachable!("run should not end"),
                cluster = &mut receiver => cluster.unwrap(),
            }
        });
        RUNS.with_borrow_mut(|runs| {
            let number = runs.keys().next_back().map_or(0, |last| last + 1);
            runs.insert(number, (run, cluster.clone()));
            Self { number, cluster, _watchdog: Watchdog::start() }
        })
    }

    /// Returns the newest cluster of this thread.
    pub fn current() -> Option<TestCluster<Journal>> {
        RUNS.with_borrow(|runs| Some(runs.values().next_back()?.1.clone()))
    }
}

impl Deref for VirtualTime {
    type Target = TestCluster<Journal>;

    fn deref(&self) -> &Self::Target {
        &self.cluster
    }
}

impl Drop for VirtualTime {
    fn drop(&mut self) {
        drop(RUNS.with_borrow_mut(|runs| runs.remove(&self.number)));
    }
}

/// Runs all clusters of this thread until `future` completes.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let runtime = RUNTIME.with(|runtime| *runtime);
    runtime.block_on(poll_fn(|context| {
        // If a run panics, all are dropped, so that no destructor polls it again.
        let mut runs = RUNS.take();
        for (run, _) in runs.values_mut() {
            assert!(run.poll_unpin(context).is_pending(), "run should not end");
        }
        RUNS.set(runs);
        future.as_mut().poll(context)
    }))
}

/// Returns whether this thread has a [`VirtualTime`].
pub fn is_virtual() -> bool {
    RUNS.with_borrow(|runs| !runs.is_empty())
}

/// Returns the time since an arbitrary origin.
pub fn now() -> Duration {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    thread_local!(static VIRTUAL_ORIGIN: tokio::time::Instant = tokio::time::Instant::now());
    if is_virtual() { VIRTUAL_ORIGIN.with(tokio::time::Instant::elapsed) } else { ORIGIN.elapsed() }
}

pub fn sleep(duration: Duration) {
    if is_virtual() {
        block_on(tokio::time::sleep(duration));
    } else {
        thread::sleep(duration);
    }
}

/// Returns the result of a request, or `None` after `limit`.
pub fn timeout<T, E>(limit: Duration, pending: Pending<T, E>) -> Option<Result<T, E>> {
    if is_virtual() {
        block_on(tokio::time::timeout(limit, pending)).ok()
    } else {
        pending.wait_timeout(limit).ok()
    }
}

/// Retries `attempt` until it succeeds. Panics with the last error after a timeout.
#[track_caller]
pub fn eventually<T, E: Display>(mut attempt: impl FnMut() -> Result<T, E>) -> T {
    if !is_virtual() {
        return littleraft_test_support::eventually(attempt);
    }
    let started_at = now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(now() - started_at < TIMEOUT, "timed out: {error}"),
        }
        sleep(Duration::from_millis(2));
    }
}

/// Like [`eventually`], but waits until `condition` is true. `what` describes it for the panic.
#[track_caller]
pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    until_some(what, || condition().then_some(()));
}

/// Like [`until`], but waits until `find` returns a value.
#[track_caller]
pub fn until_some<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    eventually(|| find().ok_or(what))
}
