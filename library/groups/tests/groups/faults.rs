//! Random faults, under which no group may lose or repeat a write.

use std::collections::BTreeSet;

use futures_util::future::{join, join_all};
use littleraft::membership::MemberChange;
use littleraft_test_support::seeds;
use littleraft_testing::Test;
use tokio::time::{Instant, sleep};

use crate::common::{Cluster, SECOND, app};

const GROUPS: u64 = 4;

/// Writes to a group for 40 seconds, and returns the acknowledged commands.
async fn write(group: Cluster, name: u64) -> Vec<String> {
    let end = Instant::now() + 40 * SECOND;
    let mut acknowledged = Vec::new();
    for command in (0..).map(|number| format!("{name}-{number}")) {
        if Instant::now() >= end {
            break;
        }
        let proposed = group.any().await.propose(command.clone());
        // A paused host does not even report a timeout.
        if let Ok(Ok(_)) = tokio::time::timeout(6 * SECOND, proposed).await {
            acknowledged.push(command);
        }
        sleep(SECOND * group.random(400) as u32 / 1000).await;
    }
    acknowledged
}

/// Moves a group from host 1 to host 4, which may or may not succeed.
async fn move_away(group: Cluster) {
    sleep(SECOND * group.random(20) as u32).await;
    let change = MemberChange::new().replace(1, 4, group.address(4)).no_wait_for_promotion();
    drop(tokio::time::timeout(20 * SECOND, group.any().await.change_members(change)).await);
}

async fn run(cluster: &Cluster) {
    let moves = cluster.random(2) == 0;
    if moves {
        cluster.start_groups(4, &app(GROUPS).compare(|journal| journal.0.len())).unwrap();
    }
    cluster.inject_faults();
    let writes = join_all((0..GROUPS).map(|group| write(cluster.group(group), group)));
    let moved = (0..GROUPS / 2).filter(|_| moves).map(|group| move_away(cluster.group(group)));
    let (acknowledged, _) = join(writes, join_all(moved)).await;

    for (group, acknowledged) in (0..).zip(acknowledged) {
        let journal = cluster.group(group).assert_agreement(|journal| journal.0.clone()).await;
        let distinct: BTreeSet<_> = journal.iter().collect();
        assert_eq!(distinct.len(), journal.len(), "group {group} has repeated a write");
        assert!(journal.iter().all(|command| command.starts_with(&format!("{group}-"))));
        let mut rest = journal.iter();
        for command in acknowledged {
            assert!(rest.any(|applied| *applied == command), "{command} is lost or out of order");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn groups_keep_their_writes_under_random_faults() {
    let test = Test::new(app(GROUPS).compare(|journal| journal.0.len())).seeds(seeds(3));
    test.run(async |cluster| run(&cluster).await).await;
}

#[tokio::test(start_paused = true)]
async fn seed_determines_the_run() {
    let mut hashes = Vec::new();
    for _ in 0..2 {
        let test = Test::new(app(2));
        test.run(async |cluster| {
            cluster.inject_faults();
            write(cluster.group(1), 1).await;
            hashes.push(cluster.trace_hash());
        })
        .await;
    }
    assert_eq!(hashes[0], hashes[1]);
}
