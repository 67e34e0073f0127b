//! A restored group ends its predecessors, whenever their hosts return.

use littleraft::membership::MemberChange;
use tokio::time::sleep;

use crate::backups::{back_up, restore};
use crate::common::{Cluster, SECOND, app, await_hosts, members, test, until};

const GROUP: u64 = 7;

/// Creates the group on hosts 1, 4 and 5, of which the last two fail, and restores it on 1, 2 and
/// 3.
async fn restore_without_two_hosts(cluster: &Cluster) -> Vec<u8> {
    for id in 4..=6 {
        cluster.start_groups(id, &app(0)).unwrap();
    }
    let old = cluster.groups(1).create(GROUP, [1, 4, 5].map(|id| (id, cluster.address(id))));
    let old = old.unwrap();
    old.propose("old".into()).await.unwrap();
    let backup = back_up(&old).await.unwrap();
    (4..=5).for_each(|id| cluster.crash(id));
    restore_and_write(cluster, &backup).await;
    backup
}

async fn restore_and_write(cluster: &Cluster, backup: &[u8]) {
    restore(cluster, GROUP, backup, &[1, 2, 3]).unwrap();
    sleep(40 * SECOND).await;
    cluster.group(GROUP).replica(2).propose("new".into()).await.unwrap();
}

async fn assert_survives_old_hosts(cluster: &Cluster, hosts: &[u64]) {
    (4..=5).for_each(|id| cluster.restart(id).unwrap());
    sleep(30 * SECOND).await;
    await_hosts(cluster, GROUP, hosts).await;
    let journal = cluster.group(GROUP).assert_agreement(|journal| journal.0.clone()).await;
    assert_eq!(journal, ["old", "new"]);
}

#[tokio::test(start_paused = true)]
async fn restored_group_survives_the_return_of_its_old_majority() {
    let test = test(0).seeds(1..=4);
    test.run(async |cluster| {
        restore_without_two_hosts(&cluster).await;
        assert_survives_old_hosts(&cluster, &[1, 2, 3]).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn old_majority_ends_after_a_second_restore() {
    let test = test(0);
    test.run(async |cluster| {
        let backup = restore_without_two_hosts(&cluster).await;
        restore_and_write(&cluster, &backup).await;
        assert_survives_old_hosts(&cluster, &[1, 2, 3]).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn old_majority_ends_after_the_restored_group_has_moved() {
    let test = test(0);
    test.run(async |cluster| {
        restore_without_two_hosts(&cluster).await;
        let change = MemberChange::new().replace(1, 6, cluster.address(6));
        cluster.group(GROUP).replica(2).change_members(change).await.unwrap();
        until(|| cluster.groups(1).list().unwrap().is_empty()).await;
        assert_survives_old_hosts(&cluster, &[2, 3, 6]).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn old_group_ends_although_it_lists_no_host_of_the_restored_one() {
    let test = test(1).replicas(5);
    test.run(async |cluster| {
        let old = cluster.groups(4).create(GROUP, [4, 5].map(|id| (id, cluster.address(id))));
        let old = old.unwrap();
        old.propose("old".into()).await.unwrap();
        let backup = back_up(&old).await.unwrap();
        (4..=5).for_each(|id| cluster.crash(id));
        restore_and_write(&cluster, &backup).await;
        assert_survives_old_hosts(&cluster, &[1, 2, 3]).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn restore_ends_a_creation_whose_host_has_missed_the_start() {
    let test = test(1).replicas(5);
    test.run(async |cluster| {
        let members = |ids: [u64; 2]| ids.map(|id| (id, cluster.address(id)));
        let old = cluster.groups(1).create(GROUP, members([1, 2])).unwrap();
        old.propose("old".into()).await.unwrap();
        let backup = back_up(&old).await.unwrap();
        cluster.groups(3).create(GROUP, members([1, 3])).unwrap();
        restore_and_write(&cluster, &backup).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn deletion_before_a_restore_does_not_discard_a_replica_that_awaits_its_addition() {
    let test = test(1).replicas(4);
    test.run(async |cluster| {
        let old = cluster.groups(1).create(GROUP, members(&cluster)).unwrap();
        let backup = back_up(&old).await.unwrap();
        cluster.groups(1).delete(GROUP).await.unwrap();
        await_hosts(&cluster, GROUP, &[]).await;
        restore_and_write(&cluster, &backup).await;
        let awaited = cluster.groups(4).open(GROUP).unwrap();
        sleep(30 * SECOND).await;
        assert_eq!(awaited.status().stopped, None);
    })
    .await;
}
