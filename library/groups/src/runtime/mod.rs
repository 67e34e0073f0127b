//! The threads of a host, and the rule that assigns each task to one of them.
//!
//! | Tasks | Threads |
//! |---|---|
//! | Raft loops, which never block | A fixed number. Each loop stays on its thread. |
//! | Logs | The thread of their loop, which they leave while they block. |
//! | The journal | One. |
//! | State machines | A pool, which grows while its threads are blocked. |
//! | Other work on files | A larger pool of the same kind, so that many fsyncs overlap. |
//! | Saving, reading and staging snapshots | One each, because they wait for each other. |

mod pool;
mod timers;
mod wakeups;

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use littleraft::internal::{Clocks, Host, RealHost, Task, TaskKind};
use littleraft_core::Instant;
use tracing::{Instrument, Span};

pub(crate) use self::pool::request_blocking;
use self::pool::{Kind, Pool};
use self::timers::Timers;
pub(crate) use self::wakeups::defer_wakeups;

const DISK_THREADS: usize = 32;
/// The time with little progress after which each pool adds a thread.
const APPLY_GROWTH_DELAY: Duration = Duration::from_millis(10);
const DISK_GROWTH_DELAY: Duration = Duration::from_millis(100);

/// The threads. Each task owns a reference, so they end with the last task.
pub(crate) struct Runtime {
    raft: Vec<Arc<Pool>>,
    next_raft: AtomicUsize,
    apply: Arc<Pool>,
    disk: Arc<Pool>,
    journal: Arc<Pool>,
    timers: Arc<Timers>,
}

impl Runtime {
    pub(crate) fn start(threads: usize) -> io::Result<Arc<Self>> {
        let runtime = Arc::new(Self {
            raft: (0..threads).map(|_| Pool::new("groups-raft", Kind::Rounds)).collect(),
            next_raft: AtomicUsize::new(0),
            apply: Pool::new("groups-apply", Kind::Threads(threads)),
            disk: Pool::new("groups-disk", Kind::Threads(DISK_THREADS.max(threads))),
            journal: Pool::new("groups-journal", Kind::Rounds),
            timers: Arc::default(),
        });
        runtime.pools().try_for_each(Pool::start)?;
        runtime.apply.grow_after(APPLY_GROWTH_DELAY)?;
        runtime.disk.grow_after(DISK_GROWTH_DELAY)?;
        runtime.timers.start()?;
        Ok(runtime)
    }

    /// Returns the host of all replicas. It does not keep the threads running, because the handle of
    /// a stopped replica still refers to it.
    pub(crate) fn host(self: &Arc<Self>) -> Arc<dyn Host> {
        Arc::new(SharedHost { runtime: Arc::downgrade(self), timers: self.timers.clone() })
    }

    fn pools(&self) -> impl Iterator<Item = &Arc<Pool>> {
        self.raft.iter().chain([&self.apply, &self.disk, &self.journal])
    }

    /// Returns the caller's Raft thread, or else the first one.
    fn own_raft(&self) -> &Arc<Pool> {
        self.raft.iter().find(|pool| pool.is_current()).unwrap_or(&self.raft[0])
    }

    /// Makes a task keep the threads running.
    async fn run(self: Arc<Self>, task: impl Future<Output = ()>) {
        task.await;
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        self.pools().for_each(|pool| pool.close());
        self.timers.close();
    }
}

/// Each task inherits the span of its creator, which adds the id of the group to all log messages.
struct SharedHost {
    runtime: Weak<Runtime>,
    timers: Arc<Timers>,
}

impl SharedHost {
    fn runtime(&self) -> io::Result<Arc<Runtime>> {
        self.runtime.upgrade().ok_or_else(|| io::Error::other("the host has stopped"))
    }
}

impl Host for SharedHost {
    fn now(&self) -> Clocks {
        RealHost.now()
    }

    fn monotonic(&self) -> Instant {
        RealHost.monotonic()
    }

    fn coarse_uptime(&self) -> Duration {
        RealHost.coarse_uptime()
    }

    fn random(&self) -> u64 {
        RealHost.random()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'static, ()> {
        self.timers.sleep_until(deadline).boxed()
    }

    fn spawn(&self, _: TaskKind, task: Task) -> io::Result<()> {
        let runtime = self.runtime()?;
        let turn = runtime.next_raft.fetch_add(1, Ordering::Relaxed);
        let pool = runtime.raft[turn % runtime.raft.len()].clone();
        let span = Span::current();
        pool.spawn_pinned(move || runtime.run(task()).instrument(span));
        Ok(())
    }

    fn spawn_worker(&self, kind: TaskKind, task: BoxFuture<'static, ()>) -> io::Result<()> {
        let runtime = self.runtime()?;
        let task = runtime.clone().run(task).in_current_span();
        match kind {
            TaskKind::SaveSnapshot | TaskKind::ReadSnapshot | TaskKind::StageSnapshot => {
                return RealHost.spawn_worker(kind, task.boxed());
            }
            TaskKind::Apply => runtime.apply.spawn(task),
            TaskKind::Log => runtime.own_raft().spawn_movable(&runtime.disk, task),
            TaskKind::SharedSync => runtime.journal.spawn(task),
            _ => runtime.disk.spawn(task),
        }
        Ok(())
    }

    fn has_threads(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use littleraft_test_support::until;

    use super::*;

    #[test]
    fn threads_end_with_the_last_task() {
        let runtime = Runtime::start(2).unwrap();
        let pools: Vec<_> = runtime.pools().map(Arc::downgrade).collect();
        let timers = Arc::downgrade(&runtime.timers);
        let host = runtime.host();
        let (sender, finished) = channel();
        let timer = host.sleep_until(host.monotonic() + Duration::from_millis(20));
        let task = timer.map(move |()| sender.send(()).unwrap());
        host.spawn(TaskKind::Raft, Box::new(|| task.boxed_local())).unwrap();
        drop(runtime);

        finished.recv().unwrap();
        until("the pools to end", || pools.iter().all(|pool| pool.strong_count() == 0));
        assert!(host.spawn_worker(TaskKind::Log, async {}.boxed()).is_err());
        drop(host);
        until("the timers to end", || timers.strong_count() == 0);
    }

    #[test]
    fn panic_ends_only_its_task() {
        let runtime = Runtime::start(1).unwrap();
        let (sender, finished) = channel();
        let host = runtime.host();
        host.spawn(TaskKind::Raft, Box::new(|| async { panic!("expected") }.boxed_local()))
            .unwrap();
        let task = async move { sender.send(()).unwrap() };
        host.spawn(TaskKind::Raft, Box::new(|| task.boxed_local())).unwrap();
        finished.recv_timeout(Duration::from_secs(60)).unwrap();
    }
}
