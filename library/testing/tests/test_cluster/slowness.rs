//! Work and messages that take virtual time.

use std::time::Duration;

use littleraft::{Context, StateMachine};
use littleraft_testing::{App, Test, Work};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{SECOND, counters, leader_and_follower};

/// Returns how many milliseconds a request takes.
async fn millis<T, E: std::fmt::Debug>(request: impl Future<Output = Result<T, E>>) -> u128 {
    let start = Instant::now();
    request.await.unwrap();
    start.elapsed().as_millis()
}

#[tokio::test(start_paused = true)]
async fn short_durations_add_up() {
    let test = counters().duration(Work::Apply, Duration::from_micros(300)).run(async |cluster| {
        let leader = cluster.replica(cluster.leader().await);
        (1..1_000).for_each(|_| drop(leader.propose(1)));
        assert!((300..350).contains(&millis(leader.propose(1)).await));
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn slow_batch_is_answered_in_slices() {
    let test = counters().duration(Work::Apply, SECOND / 100).run(async |cluster| {
        let leader = cluster.replica(cluster.leader().await);
        let first = leader.propose(1);
        (0..200).for_each(|_| drop(leader.propose(1)));
        assert!(millis(first).await < 150);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn slowdown_adds_to_the_usual_duration_until_it_is_healed() {
    let test = counters().replicas(1).duration(Work::Sync, SECOND / 10).run(async |cluster| {
        cluster.slow_down(1, Work::Sync, SECOND / 5);
        cluster.restart(1).unwrap();
        cluster.replica(1).propose(1).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(millis(cluster.replica(1).propose(1)).await, 300);
        cluster.heal();
        sleep(SECOND).await;
        assert_eq!(millis(cluster.replica(1).propose(1)).await, 100);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn writing_a_snapshot_does_not_delay_commands() {
    let test = counters().duration(Work::WriteSnapshot, 5 * SECOND).run(async |cluster| {
        let replica = cluster.replica(1);
        replica.propose(1).await.unwrap();
        let (snapshot, command) =
            tokio::join!(millis(replica.take_snapshot()), millis(replica.propose(1)));
        assert!((5_000..5_100).contains(&snapshot) && command < 20, "{snapshot}, {command}");
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn stop_cancels_a_slow_snapshot() {
    let test = counters().duration(Work::WriteSnapshot, 60 * SECOND).run(async |cluster| {
        let replica = cluster.replica(1);
        replica.propose(1).await.unwrap();
        drop(replica.take_snapshot());
        sleep(SECOND).await;
        assert!(millis(replica.stop()).await < 1_000);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn healing_ends_endless_work_and_delays() {
    let test = counters().run(async |cluster| {
        let (leader, follower) = leader_and_follower(&cluster).await;
        cluster.slow_down(follower, Work::Sync, Duration::MAX);
        cluster.replica(leader).propose(1).await.unwrap();
        cluster.delay_link(leader, follower, Duration::MAX);
        sleep(SECOND).await;
        assert_eq!(cluster.assert_agreement(|counter| counter.0).await, 1);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn staging_delays_a_replacement() {
    let test = counters().run(async |cluster| {
        for _ in 0..100 {
            cluster.replica(1).propose(1).await.unwrap();
        }
        let (_, follower) = leader_and_follower(&cluster).await;
        cluster.wipe(follower);
        cluster.slow_down(follower, Work::StageSnapshot, 20 * SECOND);
        cluster.restart(follower).unwrap();
        let promotion = cluster.replica(follower).status_when(|status| status.is_voter);
        assert!((20_000..25_000).contains(&millis(promotion).await));
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn delay_of_a_link_affects_one_direction() {
    let test = counters().run(async |cluster| {
        let (leader, follower) = leader_and_follower(&cluster).await;
        let write = |id| millis(cluster.replica(id).propose(1));
        write(follower).await;
        cluster.delay_link(follower, leader, SECOND / 10);
        assert!((100..120).contains(&write(follower).await));
        assert!(write(leader).await < 20);
        assert!(write(follower % 3 + 1).await < 20);
    });
    test.await;
}

#[derive(Default, Serialize, Deserialize)]
struct Sink;

impl StateMachine for Sink {
    type Command = String;
    type Response = ();

    fn apply(&mut self, _: String, _: &Context) {}
}

#[tokio::test(start_paused = true)]
async fn large_command_takes_its_time_without_causing_an_election() {
    let test = Test::new(App::new(Sink::default)).run(async |cluster| {
        let leader = cluster.leader().await;
        let replica = cluster.replica(leader);
        let term = replica.status().term;
        for follower in cluster.ids() {
            cluster.limit_bandwidth(leader, follower, 100_000);
        }
        assert!(millis(replica.propose(String::new())).await < 30);
        assert!((3_000..3_100).contains(&millis(replica.propose("x".repeat(300_000))).await));
        assert_eq!(replica.status().term, term);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn random_faults_include_slowness_and_clocks() {
    let mut history = String::new();
    for seed in 1..=40 {
        let test = counters().seeds(seed..=seed).run(async |cluster| {
            cluster.inject_faults();
            sleep(30 * SECOND).await;
            panic!("show the history");
        });
        history += &crate::assert_fails(test, "show the history").await;
    }
    for event in ["longer on", "jumps by", "is delayed by", "is limited to"] {
        assert!(history.contains(event), "no fault `{event}`");
    }
}
