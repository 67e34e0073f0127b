//! The removal of a group frees a full disk.

use littleraft::membership::MemberChange;
use littleraft_test_support::seeds;
use tokio::time::sleep;

use crate::common::{Cluster, SECOND, app, await_hosts, test};

/// Fills all disks, and then the space that the logs of a group have left.
async fn exhaust(group: &Cluster, command_bytes: usize) {
    sleep(SECOND).await;
    (1..=3).for_each(|id| group.fill_disk(id));
    while group.replica(1).propose("x".repeat(command_bytes)).await.is_ok() {}
    sleep(20 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn group_leaves_a_full_disk_any_number_of_times() {
    let test = test(12);
    test.run(async |cluster| {
        cluster.start_groups(4, &app(0)).unwrap();
        for group in 0..12 {
            sleep(3 * SECOND).await;
            cluster.fill_disk(3);
            if group == 0 {
                let change = MemberChange::new().replace(3, 4, cluster.address(4));
                cluster.replica(1).change_members(change).await.unwrap();
                await_hosts(&cluster, 0, &[1, 2, 4]).await;
            } else {
                cluster.groups(3).delete(group).await.unwrap();
                assert!(!cluster.groups(3).list().unwrap().contains(&group));
            }
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn deletion_frees_the_disks_of_a_group_that_cannot_write() {
    for command_bytes in [500, 60_000] {
        let test = test(2).production_retention().seeds(1..=3);
        test.run(async |cluster| {
            exhaust(&cluster.group(0), command_bytes).await;
            exhaust(&cluster.group(1), command_bytes).await;
            cluster.groups(1 + cluster.random(3)).delete(1).await.unwrap();
            await_hosts(&cluster, 1, &[]).await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn deletion_names_the_disks_whose_reserve_is_not_enough() {
    let test = test(1).production_retention();
    test.run(async |cluster| {
        exhaust(&cluster, 900_000).await;
        let error = cluster.groups(1).delete(0).await.unwrap_err().to_string();
        assert!(error.contains("the disks of these hosts are full: [1, 2, 3]"), "{error}");
        cluster.heal();
        cluster.groups(1).delete(0).await.unwrap();
        await_hosts(&cluster, 0, &[]).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn group_that_has_outgrown_its_disks_is_deleted_while_its_writes_continue() {
    let test = test(2).production_retention().seeds(seeds(2));
    let mut is_filled = false;
    test.run(async |cluster| {
        for (disk, _) in [1, 2, 3].map(|id| cluster.disk_and_clock(id)) {
            disk.report_free_space();
            disk.set_free_space(Some((3 << 20) + cluster.random(1 << 20)));
        }
        let tenant = cluster.group(1).replica(1);
        let write = async {
            while tenant.status().stopped.is_none() {
                drop(tenant.propose("x".repeat(60_000)).await);
                sleep(SECOND / 10).await;
            }
        };
        let delete = async {
            sleep(60 * SECOND).await;
            assert!(tenant.propose("x".repeat(60_000)).await.is_err());
            // Another program may take the space that the log has left for a snapshot.
            is_filled = !is_filled;
            (1..=3).filter(|_| is_filled).for_each(|id| cluster.fill_disk(id));
            cluster.groups(1).delete(1).await.unwrap();
        };
        tokio::join!(write, delete);
        await_hosts(&cluster, 1, &[]).await;
        cluster.replica(2).propose("x".repeat(200_000)).await.unwrap();
    })
    .await;
}
