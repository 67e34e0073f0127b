//! The limits that keep one group from taking what the others need.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use littleraft::error::{ProposeError, StopReason, Unavailable};
use littleraft::status::Event;
use littleraft_testing::Work;
use tokio::time::sleep;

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
        let stopped = cluster.groups(1).stop().await;
        assert!(stopped.as_ref().is_err_and(StopReason::is_failure), "{stopped:?}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn floods_share_the_memory_of_the_process_and_leave_room_for_others() {
    let test = test(4);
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
        assert_eq!([0, 1, 2].map(&mut flood), [64, 32, 16]);
        let rejected = cluster.group(2).replica(1).propose("x".into());
        assert_eq!(rejected.await, Err(ProposeError::Unavailable(Unavailable::Busy)));
        assert!(!cluster.group(3).replica(1).propose("x".into()).is_ready());
    })
    .await;
}

/// Writes enough entries to each group that it takes a snapshot and compacts its log.
async fn cause_snapshots(cluster: &Cluster, id: u64) {
    join_all((0..25).map(|_| write_all(cluster, id, "x"))).await;
}

#[tokio::test(start_paused = true)]
async fn host_saves_few_snapshots_at_a_time() {
    let test = test(10).replicas(1).duration(Work::WriteSnapshot, 10 * SECOND);
    test.run(async |cluster| {
        let events = record_events(&cluster, 1);
        let saved = || {
            let events = events.lock();
            let saves = events.iter().filter(|(_, event)| matches!(event, Event::SnapshotTaken(_)));
            saves.map(|(group, _)| *group).collect::<BTreeSet<_>>().len()
        };
        cause_snapshots(&cluster, 1).await;
        for expected in [SNAPSHOTS_MAX, 2 * SNAPSHOTS_MAX, 10] {
            sleep(11 * SECOND).await;
            assert_eq!(saved(), expected);
            write_all(&cluster, 1, "x").await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn host_sends_few_snapshots_at_a_time() {
    let test = test(10);
    test.run(async |cluster| {
        cluster.crash(3);
        cluster.groups(2).drain().await.unwrap();
        for _ in 0..4 {
            cause_snapshots(&cluster, 1).await;
            sleep(5 * SECOND).await;
        }
        let events = record_events(&cluster, 1);
        cluster.slow_down(3, Work::StageSnapshot, 2 * SECOND);
        cluster.restart(3).unwrap();
        until(|| statuses(&cluster, 3).iter().all(|status| status.applied > 100)).await;

        let mut sending = BTreeSet::new();
        let mut peak = 0;
        for (group, event) in events.lock().iter() {
            match event {
                Event::SendingSnapshot(..) => sending.insert(*group),
                Event::SnapshotSent(_) => sending.remove(group),
                _ => continue,
            };
            peak = peak.max(sending.len());
        }
        assert_eq!(peak, SNAPSHOTS_MAX);
    })
    .await;
}
