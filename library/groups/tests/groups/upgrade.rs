//! The upgrade of all groups at once.

use futures_util::future::join_all;
use littleraft::error::ProposeError;
use littleraft::{Context, StateMachine};
use littleraft_groups::{Error, Groups};
use littleraft_testing::App;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::backups::{back_up, restore, restore_on_all};
use crate::common::{Cluster, SECOND, app, members, test, write_all};

const GROUPS: u64 = 3;

/// The next release of the journal, whose commands all require its version.
#[derive(Default, Serialize, Deserialize)]
struct Next(Vec<String>);

impl StateMachine for Next {
    type Command = String;
    type Response = usize;

    const VERSION: u32 = 1;

    fn required_version(_: &String) -> u32 {
        1
    }

    fn apply(&mut self, command: String, _: &Context) -> usize {
        self.0.push(command);
        self.0.len()
    }
}

fn next_app() -> App<Next> {
    App::groups(GROUPS, |_, builder, _| builder.start(Next::default))
}

async fn upgrade(cluster: &Cluster, id: u64) -> Groups<Next> {
    cluster.groups(id).stop().await.unwrap();
    let groups = cluster.start_groups(id, &next_app()).unwrap();
    for group in 0..GROUPS {
        groups.get(group).unwrap().read(|_| ()).await.unwrap();
    }
    groups
}

async fn propose(groups: &Groups<Next>, group: u64) -> Result<usize, ProposeError> {
    groups.get(group).unwrap().propose("new".into()).await
}

#[tokio::test(start_paused = true)]
async fn one_call_upgrades_all_groups_once_all_hosts_are_upgraded() {
    let test = test(GROUPS);
    test.run(async |cluster| {
        write_all(&cluster, 1, "old").await;
        let first = upgrade(&cluster, 1).await;
        let _second = upgrade(&cluster, 2).await;
        let refused = first.finish_upgrade().await;
        assert!(matches!(&refused, Err(Error::NotUpgraded { hosts, .. }) if hosts == &[3]));
        assert!(matches!(propose(&first, 0).await, Err(ProposeError::TooNew { .. })));

        let third = upgrade(&cluster, 3).await;
        first.finish_upgrade().await.unwrap();
        for group in 0..GROUPS {
            assert_eq!(propose(&third, group).await, Ok(2));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn stopped_group_is_named_and_does_not_block_the_others() {
    let test = test(GROUPS);
    test.run(async |cluster| {
        write_all(&cluster, 1, "old").await;
        let first = upgrade(&cluster, 1).await;
        let _second = upgrade(&cluster, 2).await;
        let third = upgrade(&cluster, 3).await;
        third.get(1).unwrap().stop().await.unwrap();
        let error = first.finish_upgrade().await.unwrap_err().to_string();
        assert!(
            error.contains("group 1") && error.contains("replica 3 does not respond"),
            "{error}"
        );
        assert_eq!([propose(&first, 0).await, propose(&first, 2).await], [Ok(2), Ok(2)]);
    })
    .await;
}

async fn upgrade_all(cluster: &Cluster) -> [Groups<Next>; 3] {
    [upgrade(cluster, 1).await, upgrade(cluster, 2).await, upgrade(cluster, 3).await]
}

#[tokio::test(start_paused = true)]
async fn group_that_is_created_before_the_upgrade_is_finished_rolls_back() {
    let test = test(GROUPS);
    test.run(async |cluster| {
        let [first, ..] = upgrade_all(&cluster).await;
        // The lowest version counts.
        first.get(0).unwrap().finish_upgrade().await.unwrap();
        first.create(7, members(&cluster)).unwrap().read(|_| ()).await.unwrap();
        for id in 1..=3 {
            let groups = cluster.view::<Next>().groups(id);
            groups.get(0).unwrap().stop().await.unwrap();
            groups.remove(0).unwrap();
            cluster.start_groups(id, &app(GROUPS)).unwrap();
        }
        assert_eq!(cluster.group(7).replica(1).propose("old".into()).await, Ok(1));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn finished_upgrade_covers_the_groups_that_are_created_meanwhile_or_later() {
    let test = test(GROUPS);
    test.run(async |cluster| {
        let hosts = upgrade_all(&cluster).await;
        // With this delay, a host still has the old version after the call has returned.
        cluster.delay_link(2, 3, SECOND / 2);
        let create = async |group: u64| {
            sleep((group - 10) as u32 * SECOND / 5).await;
            let replica = hosts[group as usize % 3].create(group, members(&cluster)).unwrap();
            replica.read(|_| ()).await.unwrap();
        };
        let finish = async {
            sleep(SECOND).await;
            hosts[0].finish_upgrade().await.unwrap();
        };
        tokio::join!(join_all((10..20).map(create)), finish);
        sleep(10 * SECOND).await;
        hosts[1].create(20, members(&cluster)).unwrap();
        for group in 10..=20 {
            assert_eq!(propose(&hosts[1], group).await, Ok(1), "group {group}");
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn failed_call_does_not_finish_the_upgrade_later() {
    let test = test(GROUPS);
    test.run(async |cluster| {
        // A host that has just started knows no others.
        let first = cluster.start_groups(1, &next_app()).unwrap();
        assert!(matches!(first.finish_upgrade().await, Err(Error::Upgrade { .. })));
        let _others = [upgrade(&cluster, 2).await, upgrade(&cluster, 3).await];
        sleep(20 * SECOND).await;
        assert!(matches!(propose(&first, 0).await, Err(ProposeError::TooNew { .. })));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn group_that_is_created_during_a_restore_takes_the_version_of_the_backup() {
    let test = test(1);
    test.run(async |cluster| {
        let backup = back_up(&cluster.replica(1)).await.unwrap();
        (1..=3).for_each(|id| cluster.wipe(id));
        restore_on_all(&cluster, 0, &backup, &[1, 2, 3]);
        let hosts = [1, 2, 3].map(|id| cluster.start_groups(id, &next_app()).unwrap());
        sleep(SECOND).await;
        let replica = hosts[0].create(7, members(&cluster)).unwrap();
        replica.started().await.unwrap();
        assert!(matches!(propose(&hosts[0], 7).await, Err(ProposeError::TooNew { .. })));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn upgraded_host_raises_a_group_that_arrives_with_the_old_version() {
    let test = test(GROUPS);
    test.run(async |cluster| {
        let backup = back_up(&cluster.replica(1)).await.unwrap();
        let [first, ..] = upgrade_all(&cluster).await;
        first.finish_upgrade().await.unwrap();
        restore(&cluster, 0, &backup, &[1, 2, 3]).unwrap();
        sleep(30 * SECOND).await;
        assert_eq!(propose(&first, 0).await, Ok(1));
    })
    .await;
}
