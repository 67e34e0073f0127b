//! The upgrade of all groups at once.

use littleraft::error::ProposeError;
use littleraft::{Context, StateMachine};
use littleraft_groups::{Error, Groups};
use littleraft_testing::App;
use serde::{Deserialize, Serialize};

use crate::common::{Cluster, test, write_all};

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

async fn upgrade(cluster: &Cluster, id: u64) -> Groups<Next> {
    cluster.groups(id).stop().await.unwrap();
    let app = App::groups(GROUPS, |_, builder, _| builder.start(Next::default));
    let groups = cluster.start_groups(id, &app).unwrap();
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
