//! Groups that are created, moved, moved back and deleted under random faults.

use std::time::Duration;

use futures_util::future::join_all;
use littleraft::membership::MemberChange;
use littleraft_groups::Groups;
use littleraft_test_support::seeds;
use tokio::time::{sleep, timeout};

use crate::common::{Cluster, Journal, SECOND, app, await_hosts, test};

const HOSTS: u64 = 5;
/// A paused host does not even report a timeout.
const ATTEMPT: Duration = Duration::from_secs(8);

/// Repeats an operation on one of these hosts until it succeeds, as an application would.
async fn retry(cluster: &Cluster, hosts: &[u64], attempt: impl AsyncFn(Groups<Journal>) -> bool) {
    loop {
        sleep(SECOND * cluster.random(1_000) as u32 / 1_000).await;
        let id = hosts[cluster.random(hosts.len() as u64) as usize];
        if cluster.is_up(id) && timeout(ATTEMPT, attempt(cluster.groups(id))).await == Ok(true) {
            return;
        }
    }
}

async fn move_group(cluster: &Cluster, group: u64, hosts: &mut [u64; 3], slot: usize, to: u64) {
    let from = std::mem::replace(&mut hosts[slot], to);
    let change = || MemberChange::new().replace(from, to, cluster.address(to));
    retry(cluster, hosts, async |groups| {
        let Some(replica) = groups.route(group) else { return false };
        if replica.read(|_| ()).await.is_err() {
            return false;
        }
        let membership = replica.status().membership;
        if membership.member(to).is_none() {
            drop(replica.change_members(change().if_version(membership.version)).await);
        }
        membership.member(from).is_none()
    })
    .await;
}

/// Runs the life of a group. Returns its last hosts and its acknowledged commands, unless it was
/// deleted.
async fn live(cluster: &Cluster, group: u64) -> Option<([u64; 3], Vec<String>)> {
    let first = cluster.random(HOSTS);
    let mut hosts = [0, 1, 2].map(|offset| (first + offset) % HOSTS + 1);
    let members = hosts.map(|id| (id, cluster.address(id)));
    retry(cluster, &hosts, async |groups| match groups.create(group, members.clone()) {
        Ok(replica) => replica.read(|_| ()).await.is_ok(),
        Err(_) => false,
    })
    .await;

    let mut acknowledged = Vec::new();
    for step in 0..cluster.random(6) {
        let command = format!("{group}-{step}");
        retry(cluster, &hosts, async |groups| match groups.route(group) {
            Some(replica) => replica.propose(command.clone()).await.is_ok(),
            None => false,
        })
        .await;
        acknowledged.push(command);
        // With five hosts, every other move returns to a former member.
        let unused: Vec<u64> = (1..=HOSTS).filter(|id| !hosts.contains(id)).collect();
        let to = unused[cluster.random(2) as usize];
        move_group(cluster, group, &mut hosts, cluster.random(3) as usize, to).await;
    }
    if cluster.random(2) == 0 {
        retry(cluster, &hosts, async |groups| groups.delete(group).await.is_ok()).await;
        return None;
    }
    hosts.sort_unstable();
    Some((hosts, acknowledged))
}

#[tokio::test(start_paused = true)]
async fn groups_keep_exactly_their_replicas_under_random_faults() {
    let test = test(1).seeds(seeds(3)).time_limit(3_600 * SECOND);
    test.run(async |cluster| {
        for id in 4..=HOSTS {
            cluster.start_groups(id, &app(1)).unwrap();
        }
        cluster.inject_faults();
        let lives = join_all((1..=3).map(|group| live(&cluster, group)));
        let end_faults = async {
            sleep(60 * SECOND).await;
            cluster.assert_agreement(|_| ()).await;
        };
        let (outcomes, ()) = tokio::join!(lives, end_faults);
        for (group, outcome) in (1..).zip(outcomes) {
            let Some((hosts, acknowledged)) = outcome else {
                await_hosts(&cluster, group, &[]).await;
                continue;
            };
            await_hosts(&cluster, group, &hosts).await;
            let agreed = cluster.group(group);
            let mut journal = agreed.assert_agreement(|journal| journal.0.clone()).await;
            // A retry may have repeated a command.
            journal.dedup();
            assert_eq!(journal, acknowledged);
        }
    })
    .await;
}
