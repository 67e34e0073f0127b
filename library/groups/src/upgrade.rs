//! Raises the state machine version and the release of all groups of a host.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use littleraft::Replica;
use littleraft::error::StopReason;
use littleraft::internal::{Binary, RELEASE};
use littleraft::raw::{Kind, RawStateMachine};

use crate::error::Error;
use crate::node::Node;
use crate::replicas::Replicas;
use crate::versions;

/// The interval at which an upgraded host looks for groups with an older version.
const INTERVAL: Duration = Duration::from_secs(1);

/// Finishes the upgrade of each group, even if some of them fail. It blocks on the disk.
pub(crate) async fn finish_upgrade<M: RawStateMachine>(
    replicas: Arc<Replicas<M>>,
) -> Result<(), Error> {
    let Replicas { node, directory, .. } = &*replicas;
    check_hosts(node)?;
    let groups = directory.groups()?;
    finish_groups(&replicas, &groups).await?;
    // Only now has this host lost its rollback. One without groups may know no other host.
    if !groups.is_empty() && !node.is_upgraded.swap(true, Ordering::Relaxed) {
        node.spawn(finish_later_groups(node.clone()))?;
    }
    // The groups that were created in the meantime have taken the old version of the others.
    let mut newer = directory.groups()?;
    newer.retain(|group| groups.binary_search(group).is_err());
    finish_groups(&replicas, &newer).await
}

async fn finish_groups<M: RawStateMachine>(
    Replicas { node, directory, .. }: &Replicas<M>,
    groups: &[u64],
) -> Result<(), Error> {
    let outcomes = join_all(groups.iter().map(|group| finish_group(node, *group))).await;
    for (&group, outcome) in groups.iter().zip(outcomes) {
        // A group that has left in the meantime needs nothing.
        if outcome.is_err() && directory.contains(group)? && !has_left(node, group) {
            return outcome;
        }
    }
    node.sleep(versions::LIFETIME).await;
    Ok(())
}

/// Finishes the upgrade of the groups that the call has missed, until the host stops. Each of them
/// would pass its old version on to all later groups.
async fn finish_later_groups<M: RawStateMachine>(node: Arc<Node<M>>) {
    let own =
        Binary { version: if M::Kind::IS_WITNESS { 0 } else { M::VERSION }, release: RELEASE };
    let is_older = |(_, replica): &(u64, Replica<M>)| {
        let status = replica.status();
        let required = Binary::required_by(status.stored_membership());
        status.is_voter && status.leader.is_some() && required.min(own) != own
    };
    while node.check_running().is_ok() {
        node.sleep(INTERVAL).await;
        let older = node.all().into_iter().filter(is_older);
        let outcomes = join_all(older.map(|(group, _)| finish_group(&node, group))).await;
        outcomes.into_iter().filter_map(Result::err).for_each(|error| tracing::warn!("{error}"));
    }
}

/// Each group checks its own members, but an early call must not prevent the rollback of any host.
fn check_hosts<M: RawStateMachine>(node: &Node<M>) -> Result<(), Error> {
    // A witness has no version of its own, and only needs a release that announces one.
    let version = if M::Kind::IS_WITNESS { 1 } else { M::VERSION };
    let peers = node.endpoint.peers().into_values();
    let others = peers.filter(|peer| {
        !peer.is_up || peer.report.version < version || peer.report.release < Some(RELEASE)
    });
    let mut hosts: Vec<u64> = others.map(|peer| peer.id).collect();
    hosts.sort_unstable();
    hosts.dedup();
    if hosts.is_empty() { Ok(()) } else { Err(Error::NotUpgraded { hosts }) }
}

async fn finish_group<M: RawStateMachine>(node: &Node<M>, group: u64) -> Result<(), Error> {
    let finished = node.get(group)?.finish_upgrade();
    finished.await.map(drop).map_err(|source| Error::Upgrade { group, source })
}

fn has_left<M: RawStateMachine>(node: &Node<M>, group: u64) -> bool {
    let reason = node.get(group).ok().and_then(|replica| replica.status().stopped);
    matches!(reason, Some(StopReason::Removed | StopReason::Deleted))
}
