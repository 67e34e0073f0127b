//! A lease that `on_timer` expires has one holder, whatever happens to the cluster and its clocks.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use littleraft::{Context, StateMachine};
use littleraft_testing::{App, Test, TestCluster};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

/// The deadline of the lease, if it is held.
#[derive(Default, Serialize, Deserialize)]
struct Lock(Option<SystemTime>);

impl StateMachine for Lock {
    /// Acquires the lease for this many seconds.
    type Command = u32;
    type Response = ();

    fn apply(&mut self, seconds: u32, context: &Context) {
        self.0 = Some(context.time + seconds * SECOND);
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        self.0
    }

    fn on_timer(&mut self, _: &Context) {
        self.0 = None;
    }
}

fn test() -> Test<Lock> {
    Test::new(App::new(Lock::default)).seeds(1..=5).time_limit(3_600 * SECOND)
}

/// Returns the whole seconds until the lease expires.
async fn remaining(cluster: &TestCluster<Lock>) -> u64 {
    let start = Instant::now();
    cluster.any().await.read_when(|lock| lock.0.is_none().then_some(())).await.unwrap();
    start.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn timer_waits_as_long_as_the_outage_but_at_most_a_minute() {
    for (outage, expected) in [(20, 19..=23), (600, 59..=62)] {
        let check = async |cluster: TestCluster<Lock>| {
            cluster.replica(1).propose(10).await.unwrap();
            [2, 3].into_iter().for_each(|id| cluster.crash(id));
            sleep(outage * SECOND).await;
            [2, 3].into_iter().for_each(|id| cluster.restart(id).unwrap());
            // The next leader must continue the wait.
            let leader = cluster.leader().await;
            cluster.replica(leader).transfer_leadership(None).await.unwrap();
            let remaining = remaining(&cluster).await;
            assert!(expected.contains(&remaining), "{remaining} s");
        };
        test().run(check).await;
    }
}

/// Crashes all hosts for 20 s while a lease of 5 s is held, and starts the third one 3 s late.
async fn lose_power(cluster: &TestCluster<Lock>) {
    cluster.ids().into_iter().for_each(|id| cluster.crash(id));
    sleep(20 * SECOND).await;
    [1, 2].into_iter().for_each(|id| cluster.restart(id).unwrap());
    sleep(3 * SECOND).await;
    cluster.restart(3).unwrap();
}

async fn make_leader(cluster: &TestCluster<Lock>, id: u64) {
    cluster.replica(id).read(|_| ()).await.unwrap();
    cluster.replica(id).transfer_leadership(Some(id.into())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn late_leader_continues_the_wait() {
    test()
        .seeds(1..=2)
        .run(async |cluster| {
            cluster.replica(1).propose(5).await.unwrap();
            lose_power(&cluster).await;
            make_leader(&cluster, 3).await;
            let remaining = remaining(&cluster).await;
            assert!((16..=20).contains(&remaining), "{remaining} s");
        })
        .await;
}

/// At the end, no replica has seen the outage itself.
#[tokio::test(start_paused = true)]
async fn wait_survives_a_rolling_restart_and_is_not_prolonged() {
    test()
        .seeds(1..=2)
        .run(async |cluster| {
            cluster.replica(1).propose(5).await.unwrap();
            lose_power(&cluster).await;
            let start = Instant::now();
            cluster.ids().into_iter().for_each(|id| cluster.delay(id, SECOND / 50));
            for id in [1, 2, 3] {
                make_leader(&cluster, id % 3 + 1).await;
                cluster.restart(id).unwrap();
                sleep(2 * SECOND).await;
            }
            remaining(&cluster).await;
            assert!((16..=21).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
        })
        .await;
}

/// The balancer gives the late host its share of the leaders.
#[tokio::test(start_paused = true)]
async fn late_host_continues_the_wait_of_each_group() {
    let app = App::groups(6, |_, builder, _| builder.start(Lock::default));
    Test::new(app)
        .seeds(1..=1)
        .run(async |cluster| {
            for group in 0..6 {
                cluster.group(group).replica(1).propose(5).await.unwrap();
            }
            lose_power(&cluster).await;
            sleep(15 * SECOND).await;
            assert!(cluster.groups(3).hosts()[0].leaders > 0);
            for group in 0..6 {
                let is_held = cluster.group(group).replica(1).read(|lock| lock.0.is_some());
                assert_eq!(is_held.await, Ok(true), "group {group}");
            }
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn timer_waits_after_a_pause_of_a_sole_voter() {
    let test = test().replicas(1);
    test.run(async |cluster| {
        cluster.replica(1).propose(10).await.unwrap();
        cluster.pause(1);
        sleep(30 * SECOND).await;
        cluster.resume(1);
        assert!(remaining(&cluster).await >= 19);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn one_wrong_clock_does_not_expire_a_lease_at_a_restart() {
    let test = test().seeds(1..=10);
    test.run(async |cluster| {
        cluster.replica(1).propose(60).await.unwrap();
        sleep(SECOND).await;
        cluster.ids().into_iter().for_each(|id| cluster.crash(id));
        cluster.shift_clock(1, 3_600);
        cluster.ids().into_iter().for_each(|id| cluster.restart(id).unwrap());
        // A leader's time gains at most 10% on its way to a wrong clock.
        assert!((50..=60).contains(&remaining(&cluster).await));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn timer_fires_under_frequent_transfers_and_restarts_of_followers() {
    let test = test();
    test.run(async |cluster| {
        cluster.replica(1).propose(10).await.unwrap();
        for _ in 0..24 {
            let leader = cluster.leader().await;
            let next = leader % 3 + 1;
            cluster.restart(next).unwrap();
            sleep(SECOND / 4).await;
            drop(cluster.replica(leader).transfer_leadership(Some(next.into())).await);
            sleep(SECOND / 4).await;
        }
        assert_eq!(remaining(&cluster).await, 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn timer_does_not_wait_for_the_absence_of_a_former_leader() {
    let test = test();
    test.run(async |cluster| {
        let former = cluster.leader().await;
        cluster.replica(former).propose(40).await.unwrap();
        cluster.crash(former);
        sleep(30 * SECOND).await;
        cluster.restart(former).unwrap();
        sleep(2 * SECOND).await;
        let leader = cluster.replica(cluster.leader().await);
        leader.transfer_leadership(Some(former.into())).await.unwrap();
        assert!(remaining(&cluster).await <= 8);
    })
    .await;
}

/// Handles all due deadlines in one call, or only the first.
#[derive(Default, Serialize, Deserialize)]
struct Deadlines {
    due: VecDeque<SystemTime>,
    per_call: usize,
    calls: u32,
}

impl StateMachine for Deadlines {
    /// Sets 1,000 deadlines within one second, of which each call handles this many.
    type Command = usize;
    type Response = ();

    fn apply(&mut self, per_call: usize, context: &Context) {
        self.due = (0..1_000).map(|number| context.time + number * SECOND / 1_000).collect();
        self.per_call = per_call;
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        self.due.front().copied()
    }

    fn on_timer(&mut self, context: &Context) {
        self.calls += 1;
        let due = self.due.partition_point(|deadline| *deadline <= context.time);
        self.due.drain(..due.min(self.per_call));
    }
}

/// Returns the number of calls and the time with which the deadlines are handled.
async fn handle_deadlines(per_call: usize) -> (u32, Duration) {
    let mut outcome = None;
    let test = Test::new(App::new(Deadlines::default)).replicas(1).seeds(1..=1);
    test.run(async |cluster| {
        let (replica, start) = (cluster.replica(1), Instant::now());
        replica.propose(per_call).await.unwrap();
        let calls = replica.read_when(|state| state.due.is_empty().then_some(state.calls)).await;
        outcome = Some((calls.unwrap(), start.elapsed()));
    })
    .await;
    outcome.unwrap()
}

#[tokio::test(start_paused = true)]
async fn close_deadlines_share_an_entry() {
    let (calls, time) = handle_deadlines(usize::MAX).await;
    assert!(calls <= 110 && time < SECOND * 11 / 10, "{calls} calls in {time:?}");
}

#[tokio::test(start_paused = true)]
async fn deadline_that_a_call_has_left_fires_at_once() {
    let (calls, time) = handle_deadlines(1).await;
    assert!(calls == 1_000 && time < 8 * SECOND, "{calls} calls in {time:?}");
}
