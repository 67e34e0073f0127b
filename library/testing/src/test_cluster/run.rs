//! Runs a test once per seed, and reports a failure.

use std::any::Any;
use std::collections::BTreeMap;
use std::env;
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use littleraft::internal::{VirtualTimeGuard, Work};
use littleraft::membership::MemberChange;
use littleraft::raw::RawStateMachine;
use littleraft::status::Status;
use send_wrapper::SendWrapper;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::ending::check_ending;
use super::hosts::{Host, Hosts, Running, Settings};
use super::{App, TestCluster};

/// The environment variable that selects one seed.
const SEED_VARIABLE: &str = "LITTLE_RAFT_TEST_SEED";
/// Each run starts at a multiple of this time, which is the span of the lower levels of tokio's
/// timer wheel. Timers with the same deadline then fire in the same order as in a replay.
const ALIGNMENT: Duration = Duration::from_millis(1 << 18);

/// A test that runs once per seed, each time on a new [`TestCluster`].
///
/// The seed determines the latencies, the order of the replicas' tasks and the random faults.
#[must_use = "a test does nothing until `run` is awaited"]
pub struct Test<M: RawStateMachine> {
    app: App<M>,
    settings: Settings,
    learners: u64,
    seeds: RangeInclusive<u64>,
    time_limit: Duration,
}

littleraft_core::impl_debug!(Test<M: RawStateMachine> { settings, learners, seeds, time_limit });

impl<M: RawStateMachine> Test<M> {
    /// Creates a test in which each host runs `app`.
    pub fn new(app: App<M>) -> Self {
        let settings = Settings {
            voters: 3,
            has_frequent_snapshots: true,
            allows_divergence: false,
            durations: BTreeMap::new(),
        };
        Self { app, settings, learners: 0, seeds: 1..=1, time_limit: Duration::from_secs(600) }
    }

    /// Sets the number of initial members. Defaults to 3.
    pub fn replicas(mut self, count: u64) -> Self {
        self.settings.voters = count;
        self
    }

    /// Adds learners, whose ids follow those of the initial members. They have joined when the test
    /// starts, and are not promoted. Defaults to 0.
    pub fn learners(mut self, count: u64) -> Self {
        self.learners = count;
        self
    }

    /// Sets the virtual time that a kind of work takes on every host. Unlike a
    /// [slowdown](TestCluster::slow_down), this is not a fault, so it lasts for the whole run.
    ///
    /// By default, a sync and a commit take up to 3 ms, and other work takes no time.
    pub fn duration(mut self, work: Work, duration: Duration) -> Self {
        self.settings.durations.insert(work, duration);
        self
    }

    /// Makes the replicas take snapshots and retain their log as they do in production.
    ///
    /// By default, each replica takes a snapshot about every 20 entries and keeps no older entries,
    /// so that a short test includes restores and snapshot transfers. That default does not apply
    /// to an application that sets
    /// [`snapshot_entries`](littleraft::config::Config::snapshot_entries).
    pub fn production_retention(mut self) -> Self {
        self.settings.has_frequent_snapshots = false;
        self
    }

    /// Disables the test cluster's own comparisons, for a test of the library's.
    #[doc(hidden)]
    pub fn allow_divergence(mut self) -> Self {
        self.settings.allows_divergence = true;
        self
    }

    /// Sets the seeds. Defaults to `1..=1`. If the environment variable `LITTLE_RAFT_TEST_SEED` is
    /// set, only that seed runs.
    ///
    /// # Panics
    ///
    /// Panics if the range is empty.
    pub fn seeds(mut self, seeds: RangeInclusive<u64>) -> Self {
        assert!(!seeds.is_empty(), "the range of seeds is empty: {seeds:?}");
        self.seeds = seeds;
        self
    }

    /// Sets the virtual time after which a run fails. Defaults to ten minutes.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.time_limit = limit;
        self
    }

    /// Bootstraps a cluster for each seed, waits for its first leader, and runs `test`.
    ///
    /// The replicas run within this future, on the current thread. Await their results, because a
    /// blocking [`wait`](littleraft::Pending::wait) panics.
    ///
    /// # Panics
    ///
    /// Panics as soon as `test` or a [task](App::task) panics or the replicas
    /// [diverge](App::compare), or at the time limit. It also panics if a replica is paused by a
    /// divergence at the end. The message contains the seed and the last faults.
    ///
    /// Also panics unless tokio's clock is paused, as in `#[tokio::test(start_paused = true)]`.
    pub async fn run(self, mut test: impl AsyncFnMut(TestCluster<M>)) {
        assert!(
            is_clock_paused(),
            "a test cluster needs a paused clock; use `#[tokio::test(start_paused = true)]`"
        );
        let seeds = selected_seed().map_or(self.seeds.clone(), |seed| seed..=seed);
        let mut start = Instant::now();
        for seed in seeds {
            let run = Run::new(seed, self.settings.clone());
            let outcome = AssertUnwindSafe(self.supervise(&run, &mut test)).catch_unwind();
            if let Err(panic) = outcome.await {
                panic!("{}", run.report(&*panic));
            }
            drop(run);
            while start < Instant::now() {
                start += ALIGNMENT;
            }
            sleep_until(start).await;
        }
    }

    async fn supervise(&self, run: &Run, test: &mut impl AsyncFnMut(TestCluster<M>)) {
        let cluster = TestCluster {
            hosts: SendWrapper::new(run.hosts.clone()),
            has_random_faults: watch::Sender::new(false),
            group: 0,
            machine: PhantomData,
        };
        let body = async {
            let limited = timeout(self.time_limit, async {
                self.bootstrap(&cluster).await;
                test(cluster.clone()).await;
            });
            assert!(
                limited.await.is_ok(),
                "the test has not finished after {:?} of virtual time; check whether it waits for \
                 a host that is paused or down, or for a real socket, file or thread; if it needs \
                 longer, raise `Test::time_limit`",
                self.time_limit
            );
            if !self.settings.allows_divergence {
                check_ending(&run.hosts).await;
            }
        };
        // The driver comes last, so that it sees the effects of the other futures.
        tokio::select! {
            biased;
            () = body => run.hosts.shared.raise_failure(),
            never = cluster.run_faults() => match never {},
            never = run.hosts.drive() => match never {},
        }
    }

    async fn bootstrap(&self, cluster: &TestCluster<M>) {
        let voters = self.settings.voters;
        #[cfg(feature = "groups")]
        if self.app.groups.is_some() {
            assert!(self.learners == 0, "add the learners of groups with `change_members`");
            return cluster.bootstrap_groups(&self.app).await;
        }
        self.start_all(cluster, 1..=voters).await;
        if voters > 0 {
            cluster.leader().await;
        }
        if self.learners > 0 {
            assert!(voters > 0, "a cluster with learners needs at least one initial member");
            let learners = voters + 1..=voters + self.learners;
            let add = |change: MemberChange, id| change.add_learner(id, cluster.address(id));
            let change = learners.clone().fold(MemberChange::new(), add);
            if let Err(error) = cluster.replica(1).change_members(change).await {
                panic!("the learners cannot be added: {error}");
            }
            self.start_all(cluster, learners).await;
        }
    }

    async fn start_all(&self, cluster: &TestCluster<M>, ids: RangeInclusive<u64>) {
        for id in ids.clone() {
            if let Err(error) = cluster.start(id, &self.app) {
                panic!("replica {id} refuses to start: {error}");
            }
        }
        for id in ids {
            if let Err(error) = cluster.replica(id).started().await {
                panic!("replica {id} cannot enter the cluster: {error}");
            }
        }
    }
}

/// The hosts of one seed, which are stopped when this value is dropped.
struct Run {
    seed: u64,
    hosts: Rc<Hosts>,
    _guard: VirtualTimeGuard,
}

impl Run {
    fn new(seed: u64, settings: Settings) -> Self {
        Self { seed, hosts: Hosts::new(seed, settings), _guard: VirtualTimeGuard::enter() }
    }

    fn report(&self, panic: &dyn Any) -> String {
        let message = panic.downcast_ref::<String>().map(String::as_str);
        let message = message.or(panic.downcast_ref::<&str>().copied());
        let seed = self.seed;
        let shared = &self.hosts.shared;
        let events = Vec::from(shared.lock().history.clone()).join("\n");
        let hosts: Vec<String> = self.hosts.ids().into_iter().map(|id| self.describe(id)).collect();
        let hosts = hosts.join("\n");
        format!(
            "seed {seed} failed after {:.3} s: {}\nThe last events:\n{events}\n\
             The hosts:\n{hosts}\nTo replay it, run this test with {SEED_VARIABLE}={seed}",
            shared.origin.elapsed().as_secs_f64(),
            message.unwrap_or("no panic message"),
        )
    }

    fn describe(&self, id: u64) -> String {
        let Host { is_paused, restart, running, groups, .. } = &*self.hosts.get(id);
        let Some(replicas) = running else {
            let state = if restart.is_none() { "runs no `App`" } else { "is down" };
            return format!("  {id} {state}");
        };
        let describe = |(group, replica): (&u64, &Running)| {
            let state = match (replica.status)() {
                Status { stopped: Some(reason), .. } => format!("has stopped: {reason}"),
                _ if *is_paused => "is paused".into(),
                status => format!("is up, and has applied {} entries", status.applied),
            };
            let group = groups.as_ref().map(|_| format!(" in group {group}"));
            format!("  {id}{} {state}", group.unwrap_or_default())
        };
        replicas.iter().map(describe).collect::<Vec<_>>().join("\n")
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.hosts.clear();
    }
}

fn is_clock_paused() -> bool {
    if Handle::try_current().is_err() {
        return false;
    }
    let before = Instant::now();
    std::thread::sleep(Duration::from_micros(1));
    before == Instant::now()
}

fn selected_seed() -> Option<u64> {
    let text = env::var(SEED_VARIABLE).ok()?;
    let Ok(seed) = text.parse() else {
        panic!("{SEED_VARIABLE} is not a number: {text:?}");
    };
    Some(seed)
}
