//! The host creates, adopts, discards and deletes replicas by itself.

use littleraft::membership::MemberChange;
use littleraft::status::Event;
use littleraft_groups::Error;
use tokio::time::{sleep, timeout};

use crate::common::{
    Cluster, POISON, SECOND, app, await_hosts, members, record_events, test, until, write_all,
};

async fn replace(group: &Cluster, via: u64, from: u64, to: u64) {
    let change = MemberChange::new().replace(from, to, group.address(to));
    group.replica(via).change_members(change).await.unwrap();
}

fn start_hosts(cluster: &Cluster, ids: impl IntoIterator<Item = u64>) {
    for id in ids {
        cluster.start_groups(id, &app(1)).unwrap();
    }
}

async fn journal(cluster: &Cluster, group: u64) -> Vec<String> {
    cluster.group(group).assert_agreement(|journal| journal.0.clone()).await
}

#[tokio::test(start_paused = true)]
async fn one_call_creates_a_group_once_all_hosts_are_up() {
    for creator in [1, 3] {
        let test = test(1);
        test.run(async |cluster| {
            cluster.crash(2);
            let replica = cluster.groups(creator).create(7, members(&cluster)).unwrap();
            assert!(timeout(20 * SECOND, replica.started()).await.is_err());
            assert!(cluster.groups(creator).route(7).is_none());
            cluster.restart(2).unwrap();
            assert_eq!(replica.propose("x".into()).await, Ok(1));
            let repeated = cluster.groups(2).create(7, members(&cluster)).unwrap();
            assert_eq!(repeated.propose("y".into()).await, Ok(2));
            until(|| (1..=3).all(|id| cluster.groups(id).route(7).is_some())).await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn creation_can_be_repeated_after_all_hosts_have_restarted() {
    let test = test(1);
    test.run(async |cluster| {
        (2..=3).for_each(|id| cluster.crash(id));
        for id in 1..=3 {
            cluster.restart(id).unwrap();
            cluster.groups(id).create(7, members(&cluster)).unwrap();
            sleep(SECOND).await;
            cluster.crash(id);
        }
        (1..=3).for_each(|id| cluster.restart(id).unwrap());
        let replica = cluster.groups(2).create(7, members(&cluster)).unwrap();
        assert_eq!(replica.propose("x".into()).await, Ok(1));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn interrupted_creation_continues_so_that_the_group_can_be_deleted() {
    for delay in [0, 2] {
        let test = test(1);
        test.run(async |cluster| {
            cluster.crash(3);
            cluster.groups(1).create(7, members(&cluster)).unwrap();
            sleep(delay * SECOND).await;
            (1..=2).for_each(|id| cluster.restart(id).unwrap());
            let error = cluster.groups(1).delete(7).await.unwrap_err().to_string();
            assert!(error.ends_with("waiting for replica 3"), "{error}");
            cluster.restart(3).unwrap();
            cluster.groups(1).delete(7).await.unwrap();
            await_hosts(&cluster, 7, &[]).await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn wiped_majority_is_not_an_interrupted_creation() {
    let test = test(1);
    test.run(async |cluster| {
        write_all(&cluster, 3, "paid").await;
        let durable = cluster.replica(3).status().applied;
        sleep(SECOND).await;
        cluster.crash(3);
        for id in 1..=2 {
            cluster.wipe(id);
            cluster.restart(id).unwrap();
            cluster.groups(id).create(0, members(&cluster)).unwrap();
            cluster.restart(id).unwrap();
        }
        cluster.groups(1).delete(0).await.unwrap_err();
        cluster.restart(3).unwrap();
        cluster.groups(1).delete(0).await.unwrap_err();
        assert!(cluster.replica(3).status().last_index >= durable);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn one_host_that_remembers_a_group_prevents_a_second_creation() {
    let test = test(1);
    test.run(async |cluster| {
        write_all(&cluster, 1, "paid").await;
        start_hosts(&cluster, 4..=6);
        for (via, from, to) in [(3, 1, 4), (3, 2, 5), (4, 3, 6)] {
            replace(&cluster, via, from, to).await;
        }
        await_hosts(&cluster, 0, &[4, 5, 6]).await;
        // Even an empty replica on that host must not agree.
        cluster.groups(3).open(0).unwrap();
        for id in 1..=2 {
            cluster.wipe(id);
            cluster.restart(id).unwrap();
        }
        let second = cluster.groups(1).create(0, members(&cluster)).unwrap();
        assert!(second.started().await.is_err());
        await_hosts(&cluster, 0, &[4, 5, 6]).await;
        assert!(matches!(cluster.groups(1).create(0, members(&cluster)), Err(Error::Removed(0))));
        assert_eq!(journal(&cluster, 0).await, ["paid"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn deletion_reaches_a_member_that_was_down() {
    let test = test(2).seeds(1..=6);
    test.run(async |cluster| {
        write_all(&cluster, 1, "card").await;
        let absent = 1 + cluster.random(3);
        let caller = absent % 3 + 1;
        cluster.crash(absent);
        for _ in 0..2 {
            cluster.groups(caller).delete(1).await.unwrap();
            assert_eq!(cluster.groups(caller).list().unwrap(), [0]);
        }
        sleep(60 * SECOND).await;
        (1..=3).for_each(|id| cluster.restart(id).unwrap());
        await_hosts(&cluster, 1, &[]).await;
        for id in 1..=3 {
            let created = cluster.groups(id).create(1, members(&cluster));
            assert!(matches!(created, Err(Error::Deleted(1))), "{created:?}");
        }
        assert_eq!(journal(&cluster, 0).await, ["card"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn deletion_without_a_quorum_deletes_nothing() {
    let test = test(1);
    test.run(async |cluster| {
        write_all(&cluster, 1, "kept").await;
        let old = cluster.leader().await;
        cluster.isolate(old);
        assert!(matches!(cluster.groups(old).delete(0).await, Err(Error::Delete { .. })));
        assert!(cluster.groups(old).route(0).is_none());
        assert_eq!(journal(&cluster, 0).await, ["kept"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn stopped_replica_stays_stopped_and_a_removed_one_stays_removed() {
    let test = test(1);
    test.run(async |cluster| {
        write_all(&cluster, 1, "card").await;
        cluster.replica(1).stop().await.unwrap();
        sleep(60 * SECOND).await;
        assert!(cluster.groups(1).get(0).unwrap().status().stopped.is_some());
        cluster.groups(1).remove(0).unwrap();
        sleep(60 * SECOND).await;
        assert!(cluster.groups(1).list().unwrap().is_empty());
        assert_eq!(cluster.groups(1).missing().unwrap(), [0]);
        cluster.groups(1).open(0).unwrap();
        assert_eq!(journal(&cluster, 0).await, ["card"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn returning_host_discards_a_group_whose_members_have_all_moved() {
    let test = test(1).seeds(1..=3);
    test.run(async |cluster| {
        start_hosts(&cluster, 4..=6);
        cluster.crash(3);
        for (via, from, to) in [(1, 3, 4), (4, 1, 5), (4, 2, 6)] {
            replace(&cluster, via, from, to).await;
        }
        sleep(60 * SECOND).await;
        cluster.restart(3).unwrap();
        await_hosts(&cluster, 0, &[4, 5, 6]).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn group_moves_back_to_a_host_that_has_its_old_data() {
    let test = test(1).seeds(1..=3);
    test.run(async |cluster| {
        start_hosts(&cluster, [4]);
        cluster.crash(3);
        replace(&cluster, 1, 3, 4).await;
        write_all(&cluster, 1, "while away").await;
        cluster.restart(3).unwrap();
        replace(&cluster, 1, 4, 3).await;
        await_hosts(&cluster, 0, &[1, 2, 3]).await;
        assert_eq!(journal(&cluster, 0).await, ["while away"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn empty_replica_is_discarded_unless_the_application_waits_for_its_addition() {
    let test = test(2);
    test.run(async |cluster| {
        start_hosts(&cluster, [4]);
        let awaited = cluster.groups(4).open(1).unwrap();
        // Host 4 is invited to group 0, but cannot ask to join before it is removed again.
        (1..=3).for_each(|id| cluster.cut(4, id));
        let add = MemberChange::new().add_learner(4, cluster.address(4));
        cluster.replica(1).change_members(add).await.unwrap();
        await_hosts(&cluster, 0, &[1, 2, 3, 4]).await;
        cluster.replica(1).change_members(MemberChange::new().remove(4)).await.unwrap();
        cluster.heal();
        await_hosts(&cluster, 0, &[1, 2, 3]).await;
        sleep(20 * SECOND).await;
        replace(&cluster.group(1), 2, 1, 4).await;
        assert_eq!(awaited.propose("x".into()).await, Ok(1));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn isolated_replica_keeps_its_data() {
    let test = test(1);
    test.run(async |cluster| {
        write_all(&cluster, 1, "kept").await;
        (2..=3).for_each(|id| cluster.crash(id));
        sleep(120 * SECOND).await;
        assert_eq!(
            cluster.replica(1).read_stale(|journal| journal.0.len()).await.unwrap().value,
            1
        );
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn lagging_member_does_not_remove_a_new_one() {
    let test = test(1).replicas(5);
    test.run(async |cluster| {
        write_all(&cluster, 1, "before").await;
        let old = cluster.leader().await;
        let others: Vec<u64> = (1..=5).filter(|id| *id != old).collect();
        // The old leader still has a membership without host 6 when it resumes.
        cluster.pause(old);
        start_hosts(&cluster, [6]);
        let add = MemberChange::new().add(6, cluster.address(6));
        cluster.replica(others[0]).change_members(add).await.unwrap();
        let new = cluster.replica(6);
        for &id in &others {
            cluster.crash(id);
        }
        sleep(10 * SECOND).await;
        cluster.resume(old);
        sleep(10 * SECOND).await;
        assert_eq!(new.status().stopped, None);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn second_call_corrects_the_members_of_a_group_that_has_not_started() {
    let test = test(1);
    test.run(async |cluster| {
        let mut mistyped = members(&cluster);
        mistyped[2].1 = cluster.address(9);
        let replica = cluster.groups(1).create(7, mistyped).unwrap();
        assert!(timeout(10 * SECOND, replica.started()).await.is_err());
        cluster.groups(1).create(7, members(&cluster)).unwrap();
        assert_eq!(replica.propose("x".into()).await, Ok(1));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn failed_replica_is_started_again_unless_the_application_has_stopped_it() {
    let test = test(1);
    test.run(async |cluster| {
        let failed = cluster.replica(1);
        drop(failed.propose(POISON.into()));
        failed.status_when(|status| status.stopped.is_some()).await.unwrap();
        failed.stop().await.unwrap_err();
        let events = [1, 2].map(|id| record_events(&cluster, id));
        sleep(60 * SECOND).await;
        let is_stop = |(_, event): &&(u64, Event)| matches!(event, Event::Stopped(_));
        assert_eq!(
            events.map(|events| events.lock().iter().filter(is_stop).count() > 2),
            [false, true]
        );
    })
    .await;
}
