//! The distribution of the leaders.

use littleraft::membership::MemberChange;
use littleraft_testing::Work;
use tokio::time::{sleep, timeout};

use crate::common::{Cluster, SECOND, app, await_leaders, leaders, terms, test, write_all};

#[tokio::test(start_paused = true)]
async fn leaders_spread_evenly_and_then_stay() {
    let test = test(12).seeds(1..=3);
    test.run(async |cluster| {
        await_leaders(&cluster, 15 * SECOND, &[4, 4, 4]).await;
        cluster.crash(2);
        await_leaders(&cluster, 15 * SECOND, &[6, 0, 6]).await;
        cluster.restart(2).unwrap();
        await_leaders(&cluster, 15 * SECOND, &[4, 4, 4]).await;
        sleep(SECOND).await;
        let before = terms(&cluster, 1);
        sleep(60 * SECOND).await;
        assert_eq!(terms(&cluster, 1), before);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn new_host_receives_leaders() {
    let test = test(8);
    test.run(async |cluster| {
        cluster.start_groups(4, &app(8)).unwrap();
        for group in 0..8 {
            let change = MemberChange::new().add(4, cluster.address(4));
            cluster.group(group).replica(1).change_members(change).await.unwrap();
        }
        await_leaders(&cluster, 15 * SECOND, &[2; 4]).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn priority_takes_precedence_over_balance() {
    let test = test(3);
    test.run(async |cluster| {
        for group in 0..3 {
            let change = MemberChange::new().set_priority(2, 1);
            cluster.group(group).replica(1).change_members(change).await.unwrap();
        }
        await_leaders(&cluster, 60 * SECOND, &[0, 3, 0]).await;
        sleep(SECOND).await;
        let before = terms(&cluster, 1);
        sleep(60 * SECOND).await;
        assert_eq!(terms(&cluster, 1), before);
        cluster.groups(2).drain().await.unwrap();
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn drained_host_leads_nothing_until_it_resumes() {
    let test = test(6);
    test.run(async |cluster| {
        await_leaders(&cluster, 15 * SECOND, &[2, 2, 2]).await;
        timeout(SECOND, cluster.groups(1).drain()).await.unwrap().unwrap();
        assert_eq!(leaders(&cluster)[0], 0);
        await_leaders(&cluster, 15 * SECOND, &[0, 3, 3]).await;
        sleep(SECOND).await;
        let before = terms(&cluster, 1);
        sleep(10 * SECOND).await;
        assert_eq!(terms(&cluster, 1), before);
        cluster.groups(1).resume();
        await_leaders(&cluster, 15 * SECOND, &[2, 2, 2]).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn drain_fails_without_a_successor() {
    let test = test(3);
    test.run(async |cluster| {
        await_leaders(&cluster, 15 * SECOND, &[1, 1, 1]).await;
        let drains = [1, 2, 3].map(|id| cluster.groups(id).drain());
        let results = futures_util::future::join_all(drains).await;
        assert!(results.iter().any(Result::is_err));
        write_all(&cluster, 1, "still available").await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn drain_ignores_a_group_without_another_voter() {
    let test = test(2).replicas(1);
    test.run(async |cluster| cluster.groups(1).drain().await.unwrap()).await;
}

async fn write_for_seconds(cluster: &Cluster, seconds: u32) {
    for _ in 0..2 * seconds {
        timeout(SECOND, write_all(cluster, 2, "x")).await.unwrap();
        sleep(SECOND / 2).await;
    }
}

async fn slow_host_leads_nothing(slow_down: fn(&Cluster)) {
    let test = test(6).production_retention();
    test.run(async |cluster| {
        await_leaders(&cluster, 15 * SECOND, &[2, 2, 2]).await;
        slow_down(&cluster);
        write_for_seconds(&cluster, 15).await;
        assert_eq!(leaders(&cluster), [0, 3, 3]);
        let before = terms(&cluster, 2);
        write_for_seconds(&cluster, 40).await;
        assert_eq!(terms(&cluster, 2), before);
        cluster.heal();
        await_leaders(&cluster, 60 * SECOND, &[2, 2, 2]).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn host_with_a_slow_disk_leads_nothing() {
    slow_host_leads_nothing(|cluster| cluster.slow_down(1, Work::Sync, SECOND / 10)).await;
}

#[tokio::test(start_paused = true)]
async fn host_with_a_slow_network_leads_nothing() {
    slow_host_leads_nothing(|cluster| cluster.delay(1, SECOND / 20)).await;
}

#[tokio::test(start_paused = true)]
async fn host_that_was_slow_for_a_moment_receives_and_keeps_leaders() {
    let test = test(6).production_retention();
    test.run(async |cluster| {
        cluster.groups(1).drain().await.unwrap();
        write_for_seconds(&cluster, 5).await;
        cluster.slow_down(1, Work::Sync, SECOND / 10);
        write_for_seconds(&cluster, 2).await;
        cluster.heal();
        write_for_seconds(&cluster, 1).await;
        cluster.groups(1).resume();
        await_leaders(&cluster, 5 * SECOND, &[2, 2, 2]).await;

        // The last sync before an idle time is slow.
        sleep(2 * SECOND).await;
        cluster.slow_down(1, Work::Sync, SECOND / 10);
        write_all(&cluster, 2, "x").await;
        sleep(SECOND).await;
        cluster.heal();
        let before = terms(&cluster, 2);
        sleep(30 * SECOND).await;
        assert_eq!(terms(&cluster, 2), before);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn host_with_a_hung_disk_disturbs_only_one_round_of_groups() {
    let test = test(6);
    test.run(async |cluster| {
        cluster.groups(1).drain().await.unwrap();
        await_leaders(&cluster, 15 * SECOND, &[0, 3, 3]).await;
        sleep(SECOND).await;
        cluster.slow_down(1, Work::Sync, 1_000 * SECOND);
        let before = terms(&cluster, 2);
        cluster.groups(1).resume();
        sleep(40 * SECOND).await;
        let disturbed = terms(&cluster, 2).into_iter().zip(before).filter(|(new, old)| new != old);
        assert!(disturbed.count() <= 2);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn hosts_that_balance_at_the_same_time_settle() {
    for (hosts, groups) in [(5, 18), (7, 14)] {
        let test = test(groups).replicas(hosts);
        test.run(async |cluster| {
            sleep(25 * SECOND).await;
            let before = terms(&cluster, 1);
            sleep(5 * SECOND).await;
            assert_eq!(terms(&cluster, 1), before, "{:?}", leaders(&cluster));
            let counts = leaders(&cluster);
            assert!(counts.iter().all(|count| counts.iter().all(|other| *count <= other + 1)));
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn leaders_do_not_circle_between_hosts_of_three_speeds() {
    let test = test(6).production_retention();
    test.run(async |cluster| {
        for (id, millis) in [(1, 70), (2, 30), (3, 10)] {
            cluster.slow_down(id, Work::Sync, SECOND * millis / 1000);
        }
        write_for_seconds(&cluster, 30).await;
        let before = terms(&cluster, 3);
        write_for_seconds(&cluster, 10).await;
        assert_eq!(terms(&cluster, 3), before);
        assert_eq!(leaders(&cluster), [0, 3, 3]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn host_whose_syncs_take_seconds_leads_nothing() {
    let test = test(3).production_retention();
    test.run(async |cluster| {
        await_leaders(&cluster, 15 * SECOND, &[1, 1, 1]).await;
        cluster.slow_down(1, Work::Sync, 2 * SECOND);
        write_for_seconds(&cluster, 20).await;
        assert_eq!(leaders(&cluster)[0], 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn leaders_move_to_the_host_that_all_can_reach() {
    for cuts in [&[(1, 3), (3, 1)][..], &[(1, 3)]] {
        let test = test(6);
        test.run(async |cluster| {
            await_leaders(&cluster, 15 * SECOND, &[2, 2, 2]).await;
            cuts.iter().for_each(|(from, to)| cluster.cut(*from, *to));
            await_leaders(&cluster, 5 * SECOND, &[0, 6, 0]).await;
            sleep(5 * SECOND).await;
            let before = terms(&cluster, 2);
            sleep(30 * SECOND).await;
            for id in 1..=3 {
                write_all(&cluster, id, "served").await;
            }
            assert_eq!(terms(&cluster, 2), before);
            cluster.heal();
            await_leaders(&cluster, 15 * SECOND, &[2, 2, 2]).await;
        })
        .await;
    }
}
