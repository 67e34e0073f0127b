//! A wait ends soon after its cause.

use std::time::Duration;

use littleraft::config::Timing;
use littleraft::request::ProposeOptions;
use littleraft_testing::{App, Test, Work};
use tokio::time::{Instant, sleep};

use crate::common::hosts::{Hosts, await_status, commands, compact, make_leader, propose};
use crate::common::{Journal, test_config, until, wait};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn import_over_a_slow_link_does_not_block_other_replicas() {
    let test = Test::new(App::new(Journal::default)).production_retention();
    test.run(async |cluster| {
        let leader = cluster.leader().await;
        for to in (1..=3).filter(|to| *to != leader) {
            cluster.limit_bandwidth(leader, to, 2_500_000);
        }
        let start = Instant::now();
        let patient = ProposeOptions::new().timeout(600 * SECOND);
        let import = |_| cluster.replica(leader).propose_with("x".repeat(200_000).into(), patient);
        let last = (0..200).map(import).collect::<Vec<_>>().pop().unwrap();
        for _ in 0..5 {
            sleep(SECOND).await;
            let sent_at = Instant::now();
            cluster.replica(leader % 3 + 1).propose("small".into()).await.unwrap();
            assert!(sent_at.elapsed() < 2 * SECOND, "{:?}", sent_at.elapsed());
        }
        last.await.unwrap();
        assert!(start.elapsed() < 18 * SECOND, "the import should still use the whole link");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn member_catches_up_within_a_minute_after_a_full_disk() {
    let app = App::with(|builder, _| {
        let config = test_config(|config| config.snapshot_entries = Some(5));
        let timing = Timing { heartbeat: SECOND / 2, election: 3 * SECOND };
        builder.config(config).timing(timing).start(Journal::default)
    });
    let test = Test::new(app).time_limit(3_600 * SECOND);
    test.run(async |cluster| {
        cluster.replica(3).propose("first".into()).await.unwrap();
        cluster.isolate(3);
        for _ in 0..30 {
            sleep(SECOND / 2).await;
            drop(cluster.replica(1).propose("missed".into()).await);
        }
        sleep(70 * SECOND).await;
        cluster.heal();
        cluster.fill_disk(3);
        sleep(480 * SECOND).await;
        let committed = cluster.replica(1).status().committed;
        assert!(cluster.replica(3).status().applied < committed);
        cluster.heal();
        sleep(60 * SECOND).await;
        assert!(cluster.replica(3).status().applied >= committed);
    })
    .await;
}

#[test]
fn snapshot_that_is_corrupted_before_its_installation_is_repaired() {
    let hosts = Hosts::new();
    let [first, _second, third] = hosts.start_three();
    make_leader(&first);
    // These commands keep the applier busy while the snapshot arrives.
    let slow_down = || hosts.hub().slow_down(3, Work::Apply, 10 * SECOND);
    slow_down();
    (0..2).for_each(|_| propose(&first, "slow"));
    await_status(&third, |status| status.committed == first.status().committed);
    hosts.hub().isolate(3);
    compact(&first);
    let earlier = hosts.snapshots(3);
    hosts.hub().heal();
    slow_down();
    until("the snapshot is received", || hosts.snapshots(3) != earlier);
    hosts.corrupt_snapshots(3);
    assert!(third.status().applied < first.status().first_index);
    hosts.hub().heal();

    await_status(&third, |status| status.repair.is_some() && status.is_voter);
    wait(third.propose("repaired".into())).unwrap();
    assert_eq!(commands(&third), commands(&first));
}

#[tokio::test(start_paused = true)]
async fn large_commands_are_pipelined_again_after_a_slow_period() {
    let test = Test::new(App::new(Journal::default)).production_retention();
    test.run(async |cluster| {
        let leader = cluster.leader().await;
        let import = async |bandwidth| {
            for to in (1..=3).filter(|to| *to != leader) {
                cluster.limit_bandwidth(leader, to, bandwidth);
            }
            let patient = ProposeOptions::new().timeout(600 * SECOND);
            let write =
                |_| cluster.replica(leader).propose_with("x".repeat(600_000).into(), patient);
            let start = Instant::now();
            (0..12).map(write).collect::<Vec<_>>().pop().unwrap().await.unwrap();
            start.elapsed()
        };
        let before = import(10_000_000_000).await;
        import(500_000).await;
        import(10_000_000_000).await;
        let after = import(10_000_000_000).await;
        assert!(after < 2 * before, "{before:?}, and then {after:?}");
    })
    .await;
}
