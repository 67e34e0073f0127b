//! A group takes the reports of its workers with its next step, which no caller may notice.

use std::time::Duration;

use futures_util::future::join_all;
use littleraft_testing::Work;
use tokio::time::{Instant, sleep, timeout};

use crate::common::{Cluster, SECOND, test};

/// Much shorter than the heartbeat interval, after which a step follows in any case.
const SOON: Duration = Duration::from_millis(200);

/// Returns the leader and the followers of group 0, just after a heartbeat.
async fn roles(cluster: &Cluster) -> (u64, Vec<u64>) {
    sleep(20 * SECOND).await;
    let leader = cluster.leader().await;
    let followers: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let since_contact = || cluster.replica(followers[0]).status().since_last_contact.unwrap();
    while since_contact() > SOON / 10 {
        sleep(SOON / 20).await;
    }
    (leader, followers)
}

#[tokio::test(start_paused = true)]
async fn status_shows_a_sync_that_commits_nothing() {
    let test = test(1);
    test.run(async |cluster| {
        let (leader, followers) = roles(&cluster).await;
        followers.iter().for_each(|id| cluster.cut(*id, leader));
        let last = cluster.replica(leader).status().last_index;
        let _pending = cluster.replica(leader).propose("x".into());
        sleep(SOON).await;
        for id in cluster.ids() {
            assert_eq!(cluster.replica(id).status().durable, last + 1, "host {id}");
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn status_conditions_see_syncs_and_applied_entries() {
    let test = test(1).duration(Work::Sync, SOON / 10).duration(Work::Apply, SOON / 10);
    test.run(async |cluster| {
        let (leader, followers) = roles(&cluster).await;
        let (leader, follower) = (cluster.replica(leader), cluster.replica(followers[0]));
        // The first change also schedules a snapshot and a comparison, which causes a step.
        leader.propose("x".into()).await.unwrap();
        let next = leader.status().last_index + 1;
        let applied = follower.status_when(move |status| status.applied == next);
        leader.propose("x".into()).await.unwrap();
        timeout(SOON / 2, applied).await.unwrap().unwrap();

        followers.iter().for_each(|id| cluster.cut(*id, leader.id().0));
        let synced = follower.status_when(move |status| status.durable > next);
        let _pending = leader.propose("x".into());
        timeout(SOON / 2, synced).await.unwrap().unwrap();
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn age_of_a_stale_read_includes_the_last_write() {
    let test = test(1);
    test.run(async |cluster| {
        let (leader, followers) = roles(&cluster).await;
        for _ in 0..2 {
            cluster.replica(leader).propose("x".into()).await.unwrap();
            sleep(SOON / 2).await;
        }
        let read = cluster.replica(followers[0]).read_stale(|_| ()).await.unwrap();
        assert!(read.age.unwrap() <= SOON / 2, "{:?}", read.age);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn write_waits_only_for_the_syncs_that_it_needs() {
    // Either the leader's sync completes the quorum, or only its applier waits for it.
    for crashed in [1, 0] {
        let test = test(1);
        test.run(async |cluster| {
            let (leader, followers) = roles(&cluster).await;
            followers[..crashed].iter().for_each(|id| cluster.isolate(*id));
            cluster.slow_down(leader, Work::Sync, SOON / 10);
            for _ in 0..3 {
                let start = Instant::now();
                cluster.replica(leader).propose("x".into()).await.unwrap();
                assert!(start.elapsed() < SOON / 4, "{:?}", start.elapsed());
            }
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn held_commands_follow_as_soon_as_the_earlier_ones_are_applied() {
    let test = test(1).production_retention().duration(Work::Apply, SECOND / 1000);
    test.run(async |cluster| {
        let (leader, _) = roles(&cluster).await;
        let burst = join_all((0..200).map(|_| cluster.replica(leader).propose("x".into())));
        assert!(timeout(2 * SOON, burst).await.unwrap().iter().all(Result::is_ok));
    })
    .await;
}
