//! The limits that keep one group from taking what the others need.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use littleraft::error::{ProposeError, StopReason, Unavailable};
use littleraft::status::Event;
use littleraft_testing::Work;
use tokio::time::{sleep, timeout};

use crate::common::{Cluster, POISON, SECOND, record_events, statuses, test, until, write_all};

/// The default of `Options::concurrent_snapshots`.
const SNAPSHOTS_MAX: usize = 4;

#[tokio::test(start_paused = true)]
async fn panic_stops_only_its_group() {
    let test = test(3);
    test.run(async |cluster| {
        let poisoned = cluster.group(1).replica(1);
        poisoned.propose(POISON.into()).await.unwrap_err();
        until(|| poisoned.status().stopped.is_some()).await;
        for group in [0, 2] {
            assert_eq!(cluster.group(group).replica(1).propose("x".into()).await, Ok(1));
        }
        // The host restarts the group, which then fails again.
        until(|| cluster.group(1).replica(1).status().stopped.is_some()).await;
        let stopped = cluster.groups(1).stop().await;
        assert!(matches!(stopped, Err(StopReason::Failed(_))), "{stopped:?}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn floods_share_the_memory_of_the_process_and_leave_room_for_others() {
    let test = test(8);
    test.run(async |cluster| {
        // The commands stay pending, because no replica runs until the test awaits something.
        let mut pending = Vec::new();
        let mut flood = |group| {
            let replica = cluster.group(group).replica(1);
            let proposals = (0..).map(|_| replica.propose("x".repeat(4 << 20)));
            let before = pending.len();
            pending.extend(proposals.take_while(|proposal| !proposal.is_ready()));
            4 * (pending.len() - before)
        };
        assert_eq!([0, 1, 2, 3, 4, 5, 6].map(&mut flood), [64, 32, 16, 8, 4, 4, 0]);
        let rejected = cluster.group(2).replica(1).propose("x".into());
        assert_eq!(rejected.await, Err(ProposeError::Unavailable(Unavailable::Busy)));
        assert!(!cluster.group(7).replica(1).propose("x".into()).is_ready());
    })
    .await;
}

/// Writes enough entries to each group that it takes a snapshot and compacts its log.
async fn cause_snapshots(cluster: &Cluster, id: u64) {
    join_all((0..25).map(|_| write_all(cluster, id, "x"))).await;
}

/// Crashes these hosts, and makes host 1 lead all groups and compact their logs.
async fn compact_without(cluster: &Cluster, crashed: &[u64]) {
    crashed.iter().for_each(|id| cluster.crash(*id));
    let others = cluster.ids().into_iter().filter(|id| *id != 1 && cluster.is_up(*id));
    for drained in join_all(others.map(|id| cluster.groups(id).drain())).await {
        drained.unwrap();
    }
    for _ in 0..4 {
        cause_snapshots(cluster, 1).await;
        sleep(5 * SECOND).await;
    }
}

async fn until_caught_up(cluster: &Cluster, id: u64) {
    let caught_up = until(|| statuses(cluster, id).iter().all(|status| status.applied > 100));
    timeout(20 * SECOND, caught_up).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn host_saves_few_snapshots_at_a_time() {
    let test = test(10).replicas(1).duration(Work::WriteSnapshot, 10 * SECOND);
    test.run(async |cluster| {
        let events = record_events(&cluster, 1);
        let saved = || {
            let events = events.lock();
            let saves =
                events.iter().filter(|(_, event)| matches!(event, Event::SnapshotTaken { .. }));
            saves.map(|(group, _)| *group).collect::<BTreeSet<_>>().len()
        };
        cause_snapshots(&cluster, 1).await;
        for expected in [SNAPSHOTS_MAX, 2 * SNAPSHOTS_MAX, 10] {
            sleep(10 * SECOND + SECOND / 10).await;
            assert_eq!(saved(), expected);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn groups_share_the_rate_of_snapshots_after_a_change() {
    const GROUPS: u64 = 300;
    let test = test(GROUPS).replicas(1);
    test.run(async |cluster| {
        let events = record_events(&cluster, 1);
        let saved = || {
            let events = events.lock();
            events.iter().filter(|(_, event)| matches!(event, Event::SnapshotTaken { .. })).count()
        };
        write_all(&cluster, 1, "change").await;
        // Each group waits 5 s before it requests its turn.
        sleep(15 * SECOND).await;
        assert!((180..=220).contains(&saved()), "{} snapshots", saved());
        sleep(6 * SECOND).await;
        assert_eq!(saved(), GROUPS as usize);

        // The groups that have been saved no longer delay the others.
        cluster.groups(1).get(0).unwrap().propose("change".into()).await.unwrap();
        sleep(6 * SECOND).await;
        assert_eq!(saved(), GROUPS as usize + 1);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn groups_stagger_their_comparisons() {
    const GROUPS: u64 = 120;
    let test = test(GROUPS);
    test.run(async |cluster| {
        sleep(60 * SECOND).await;
        write_all(&cluster, 1, "change").await;
        let written = statuses(&cluster, 1);
        let compared = || {
            let pairs = statuses(&cluster, 1).into_iter().zip(&written);
            pairs.filter(|(new, old)| new.last_matching_digest > Some(old.applied)).count()
        };
        let mut counts = vec![0];
        while counts.len() < 60 {
            sleep(SECOND).await;
            counts.push(compared());
        }
        // Each of the three hosts starts ten per second.
        assert!(counts.windows(2).all(|pair| pair[1] - pair[0] <= 33), "{counts:?}");
        assert_eq!(counts.last(), Some(&(GROUPS as usize)));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn host_sends_few_snapshots_at_a_time() {
    let test = test(10);
    test.run(async |cluster| {
        compact_without(&cluster, &[3]).await;
        let events = record_events(&cluster, 1);
        cluster.slow_down(3, Work::StageSnapshot, 2 * SECOND);
        cluster.restart(3).unwrap();
        until_caught_up(&cluster, 3).await;

        let mut sending = BTreeSet::new();
        let mut peak = 0;
        for (group, event) in events.lock().iter() {
            match event {
                Event::SendingSnapshot { .. } => sending.insert(*group),
                Event::SnapshotSent { .. } => sending.remove(group),
                _ => continue,
            };
            peak = peak.max(sending.len());
        }
        assert_eq!(peak, SNAPSHOTS_MAX);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn hung_recipient_does_not_delay_the_snapshots_for_another() {
    let test = test(SNAPSHOTS_MAX as u64).replicas(5);
    test.run(async |cluster| {
        compact_without(&cluster, &[4, 5]).await;
        cluster.slow_down(5, Work::StageSnapshot, Duration::MAX);
        cluster.restart(5).unwrap();
        sleep(3 * SECOND).await;
        cluster.restart(4).unwrap();
        until_caught_up(&cluster, 4).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn former_leaders_do_not_delay_the_snapshots_of_other_groups() {
    let test = test(8);
    test.run(async |cluster| {
        compact_without(&cluster, &[3]).await;
        let events = record_events(&cluster, 1);
        cluster.slow_down(3, Work::StageSnapshot, 2 * SECOND);
        cluster.restart(3).unwrap();
        let sending = || -> Vec<u64> {
            let events = events.lock();
            let sends =
                events.iter().filter(|(_, event)| matches!(event, Event::SendingSnapshot { .. }));
            sends.map(|(group, _)| *group).collect()
        };
        until(|| sending().len() == SNAPSHOTS_MAX).await;
        for group in sending() {
            cluster.group(group).replica(1).transfer_leadership(Some(2.into())).await.unwrap();
        }
        cluster.groups(2).resume();
        until_caught_up(&cluster, 3).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn flood_through_any_host_leaves_room_on_the_connections() {
    for through in [1, 2] {
        let test = test(2).production_retention();
        test.run(async |cluster| {
            join_all([2, 3].map(|id| cluster.groups(id).drain())).await;
            let flooded = cluster.replica(through);
            // Cheap commands open the window of the backlog.
            for _ in 0..5 {
                join_all((0..200).map(|_| flooded.propose("x".into()))).await;
            }
            for (from, to) in [(2, 1), (1, 2), (1, 3)] {
                cluster.limit_bandwidth(from, to, 4 << 20);
            }
            let _flood: Vec<_> = (0..60).map(|_| flooded.propose("x".repeat(256 << 10))).collect();
            sleep(SECOND / 10).await;
            let other = cluster.group(1).replica(2).propose("x".into());
            timeout(SECOND, other).await.unwrap().unwrap();
        })
        .await;
    }
}
