//! Raises the state machine version and the release of all groups of a host.

use futures_util::future::join_all;
use littleraft::error::StopReason;
use littleraft::internal::RELEASE;
use littleraft::raw::{Kind, RawStateMachine};

use crate::error::Error;
use crate::node::Node;

/// Finishes the upgrade of each of the `groups`, even if some of them fail.
pub(crate) async fn finish_upgrade<M: RawStateMachine>(
    node: &Node<M>,
    groups: Vec<u64>,
) -> Result<(), Error> {
    check_hosts(node)?;
    let outcomes = join_all(groups.into_iter().map(|group| finish_group(node, group))).await;
    outcomes.into_iter().collect()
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
    let replica = node.get(group)?;
    if matches!(replica.status().stopped, Some(StopReason::Removed | StopReason::Deleted)) {
        return Ok(());
    }
    let finished = replica.finish_upgrade();
    drop(replica);
    finished.await.map(drop).map_err(|source| Error::Upgrade { group, source })
}
