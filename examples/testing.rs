//! The tests of the guide "Test a service": `cargo test --test testing`.
mod common;

use std::time::Duration;

use common::Counter;
use littleraft::config::Config;
use littleraft::request::ProposeOptions;
use littleraft::{Context, Replica, StateMachine};
use littleraft_testing::{App, Test, Work};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn acknowledged_writes_survive_faults() {
    let app = App::new(Counter::default).compare(|counter| counter.0);
    let test = Test::new(app).seeds(1..=20);
    test.run(async |cluster| {
        cluster.inject_faults(); // crashes, partitions, slowness, wrong clocks and lost disks
        let mut acknowledged = 0;
        for _ in 0..100 {
            acknowledged += u64::from(cluster.any().await.propose(1).await.is_ok());
            sleep(Duration::from_millis(200)).await;
        }
        assert!(cluster.assert_agreement(|counter| counter.0).await >= acknowledged);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn isolated_leader_serves_no_reads() {
    let test = Test::new(App::new(Counter::default));
    test.run(async |cluster| {
        let old = cluster.leader().await;
        cluster.isolate(old);
        let new = cluster.leader().await;
        cluster.replica(new).propose(1).await.unwrap();
        let read = cluster.replica(old).read(|counter| counter.0);
        assert!(read.await.is_err());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn slow_replica_delays_only_its_own_clients() {
    let test = Test::new(App::new(Counter::default));
    let test = test.duration(Work::Apply, Duration::from_millis(50));
    test.run(async |cluster| {
        let leader = cluster.leader().await;
        let follower = leader % 3 + 1;
        cluster.slow_down(follower, Work::Apply, Duration::from_secs(2));
        let start = Instant::now();
        cluster.replica(leader).propose(1).await.unwrap();
        assert!(start.elapsed() < Duration::from_millis(100));
        assert_eq!(cluster.replica(follower).read(|counter| counter.0).await, Ok(1));
        assert!(start.elapsed() > Duration::from_secs(2));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cluster_time_follows_a_wrong_clock_gradually() {
    let test = Test::new(App::new(Counter::default));
    test.run(async |cluster| {
        let leader = cluster.leader().await;
        let before = cluster.replica(leader).status().time;
        cluster.shift_clock(leader, 3_600);
        sleep(Duration::from_secs(100)).await;
        let elapsed = cluster.replica(leader).status().time.duration_since(before).unwrap();
        assert_eq!(elapsed.as_secs_f64().round(), 110.0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn learner_with_its_own_settings_serves_reads() {
    let app = App::with(|builder, _| {
        let mut config = Config::default();
        if builder.id().0 == 4 {
            config.timeout = Duration::from_secs(1);
        }
        builder.config(config).start(Counter::default)
    });
    let test = Test::new(app).learners(1).production_retention();
    test.run(async |cluster| {
        cluster.replica(1).propose(1).await.unwrap();
        assert_eq!(cluster.replica(4).read(|counter| counter.0).await, Ok(1));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn retries_are_applied_once() {
    let test = Test::new(App::new(Counter::default)).seeds(1..=10);
    test.run(async |cluster| {
        let mut session = cluster.replica(1).register_session().await.unwrap();
        cluster.inject_faults();
        for _ in 0..100 {
            let id = session.next_request_id();
            let options = || ProposeOptions::new().request_id(id);
            let attempt = async || cluster.any().await.propose_with(1, options()).await;
            while attempt().await.is_err() {
                sleep(Duration::from_millis(100)).await;
            }
            session.acknowledge(id);
            sleep(Duration::from_millis(cluster.random(400))).await;
        }
        assert_eq!(cluster.assert_agreement(|counter| counter.0).await, 100);
    })
    .await;
}

/// Increments the counter once a second, on the leader.
async fn tick(replica: Replica<Counter>) {
    while let Ok(leadership) = replica.leadership().await {
        let _ = leadership.propose(1).await;
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn task_continues_on_each_new_leader() {
    let app = App::new(Counter::default).task(tick);
    let test = Test::new(app).seeds(1..=5);
    test.run(async |cluster| {
        cluster.inject_faults();
        sleep(Duration::from_secs(60)).await;
        let before = cluster.assert_agreement(|counter| counter.0).await;
        sleep(Duration::from_secs(10)).await;
        assert!(cluster.assert_agreement(|counter| counter.0).await > before);
    })
    .await;
}

/// The next release of `Counter`, which has the same encoding.
#[derive(Default, Serialize, Deserialize)]
struct NextCounter(u64);

impl StateMachine for NextCounter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, add: u64, _: &Context) -> u64 {
        self.0 = self.0.wrapping_add(add);
        self.0
    }
}

async fn write(replica: Replica<impl StateMachine<Command = u64>>) {
    for _ in 0..50 {
        replica.propose(1).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn rolling_upgrade_keeps_the_total() {
    let test = Test::new(App::new(Counter::default));
    test.run(async |cluster| {
        let old = App::new(Counter::default);
        let new = App::new(NextCounter::default);
        for id in cluster.ids() {
            // Upgrade, roll back and upgrade again, each time with a snapshot of the other release.
            write(cluster.replica(id)).await;
            write(cluster.start(id, &new).unwrap()).await;
            write(cluster.start(id, &old).unwrap()).await;
            write(cluster.start(id, &new).unwrap()).await;
        }
        let cluster = cluster.view::<NextCounter>();
        assert_eq!(cluster.assert_agreement(|counter| counter.0).await, 600);
    })
    .await;
}
