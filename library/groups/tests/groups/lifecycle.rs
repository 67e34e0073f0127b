//! Creating, opening, moving and removing groups.

use std::sync::atomic::{AtomicU64, Ordering};

use littleraft::error::{StartError, StopReason};
use littleraft::membership::MemberChange;
use littleraft_groups::Error;
use littleraft_testing::{App, Test};
use tokio::time::{Instant, sleep, timeout};

use crate::common::{
    Journal, SECOND, app, await_leaders, members, statuses, test, until, write_all,
};

#[tokio::test(start_paused = true)]
async fn wiped_host_finds_its_groups() {
    let test = test(4).seeds(1..=3);
    test.run(async |cluster| {
        write_all(&cluster, 1, "before").await;
        sleep(15 * SECOND).await;
        cluster.wipe(1);
        cluster.restart(1).unwrap();
        assert!(cluster.groups(1).list().unwrap().is_empty());
        let voters = || statuses(&cluster, 1).iter().filter(|status| status.is_voter).count();
        timeout(10 * SECOND, until(|| voters() == 4)).await.unwrap();
        assert!(cluster.groups(1).missing().unwrap().is_empty());
        cluster.crash(2);
        for group in 0..4 {
            let journal = cluster.group(group).replica(1).read(|journal| journal.0.clone());
            assert_eq!(journal.await.unwrap(), ["before"]);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn group_moves_to_another_host_and_back() {
    let test = test(2);
    test.run(async |cluster| {
        let moved = cluster.group(1);
        write_all(&cluster, 1, "before").await;
        cluster.start_groups(4, &app(2)).unwrap();
        for (from, to) in [(1, 4), (4, 1)] {
            let change = MemberChange::new().add(to, cluster.address(to)).remove(from);
            moved.replica(2).change_members(change).await.unwrap();
            let stopped = moved.replica(from).status_when(|status| status.stopped.is_some());
            assert_eq!(stopped.await.unwrap().stopped, Some(StopReason::Removed));
            moved.replica(from).stop().await.unwrap();
            cluster.groups(from).remove(1).unwrap();
            sleep(20 * SECOND).await;
            assert!(!cluster.groups(from).list().unwrap().contains(&1));
            assert!(matches!(cluster.groups(from).get(1), Err(Error::NotOpen(1))));
            assert_eq!(moved.replica(to).read(|journal| journal.0.len()).await, Ok(1));
        }
        // A service that creates its groups at each start still resumes one that has returned.
        moved.replica(1).stop().await.unwrap();
        let resumed = cluster.groups(1).create(1, members(&cluster)).unwrap();
        assert_eq!(resumed.propose("after".into()).await, Ok(2));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn removed_group_cannot_be_created_again() {
    let test = test(2);
    test.run(async |cluster| {
        for id in 1..=3 {
            cluster.group(1).replica(id).stop().await.unwrap();
        }
        for id in 1..=3 {
            cluster.groups(id).remove(1).unwrap();
            cluster.restart(id).unwrap();
            let groups = cluster.groups(id);
            assert!(matches!(groups.create(1, members(&cluster)), Err(Error::Removed(1))));
            assert!(matches!(groups.remove(9), Err(Error::NotFound(9))));
            assert_eq!(groups.list().unwrap(), [0]);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn running_group_is_neither_started_again_nor_removed() {
    let test = test(1);
    test.run(async |cluster| {
        let groups = cluster.groups(1);
        write_all(&cluster, 1, "before").await;
        for replica in [groups.open(0), groups.create(0, members(&cluster))] {
            assert!(replica.unwrap().status().leader.is_some());
        }
        assert!(matches!(groups.remove(0), Err(Error::InUse(0))));
        write_all(&cluster, 1, "unaffected").await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn groups_with_the_same_id_on_different_hosts_stay_apart() {
    let test = test(1);
    test.run(async |cluster| {
        write_all(&cluster, 1, "original").await;
        let other = cluster.start_groups(4, &app(1)).unwrap();
        let duplicate = other.create(0, [(4, cluster.address(4))]).unwrap();
        duplicate.propose("duplicate".into()).await.unwrap();
        let change = MemberChange::new().add_learner(4, cluster.address(4));
        cluster.replica(1).change_members(change).await.unwrap();
        write_all(&cluster, 1, "later").await;
        sleep(10 * SECOND).await;
        assert_eq!(duplicate.read(|journal| journal.0.clone()).await.unwrap(), ["duplicate"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn group_cannot_choose_its_directory() {
    let app = App::groups(1, |group, builder, _| match group {
        0 => builder.start(Journal::default),
        _ => builder.data_dir("/elsewhere").start(Journal::default),
    });
    let test = Test::new(app);
    test.run(async |cluster| {
        for result in [cluster.groups(1).open(1), cluster.groups(1).get(1)] {
            let Err(Error::Start { group: 1, source: StartError::Config(text), .. }) = result
            else {
                panic!("{result:?}");
            };
            assert!(text.contains("`data_dir`"), "{text}");
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn rejected_creation_leaves_nothing() {
    let test = test(1);
    test.run(async |cluster| {
        let groups = cluster.groups(1);
        groups.create(9, [(2, cluster.address(2))]).unwrap_err();
        sleep(5 * SECOND).await;
        assert!(matches!(groups.get(9), Err(Error::NotOpen(9))));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn creation_that_has_failed_on_a_full_disk_is_not_repeated() {
    let test = test(1);
    test.run(async |cluster| {
        cluster.disk_and_clock(1).0.set_free_space(Some(100));
        cluster.groups(1).create(7, members(&cluster)).unwrap_err();
        cluster.heal();
        cluster.restart(1).unwrap();
        sleep(10 * SECOND).await;
        assert_eq!(cluster.groups(2).list().unwrap(), [0]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn failed_start_is_repeated_with_a_backoff() {
    static ATTEMPTS: AtomicU64 = AtomicU64::new(0);
    let app = App::groups(1, |group, builder, _| {
        if (group, builder.id().0) == (7, 3) && ATTEMPTS.fetch_add(1, Ordering::Relaxed) < 6 {
            return Err(StartError::Config("not yet".into()));
        }
        builder.start(Journal::default)
    });
    let test = Test::new(app).seeds(1..=1);
    test.run(async |cluster| {
        let started_at = Instant::now();
        cluster.groups(1).create(7, members(&cluster)).unwrap().started().await.unwrap();
        let seconds = started_at.elapsed().as_secs();
        assert!((61..=65).contains(&seconds), "{seconds} s");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn stop_transfers_the_leaders_and_rejects_new_groups() {
    let test = test(6);
    test.run(async |cluster| {
        await_leaders(&cluster, 15 * SECOND, &[2, 2, 2]).await;
        let groups = cluster.groups(1);
        groups.stop().await.unwrap();
        timeout(SECOND / 10, write_all(&cluster, 2, "after")).await.unwrap();
        assert!(statuses(&cluster, 1).iter().all(|status| status.stopped.is_some()));
        assert!(matches!(groups.open(0), Err(Error::Stopped)));
        assert!(matches!(groups.remove(0), Err(Error::Stopped)));
    })
    .await;
}
