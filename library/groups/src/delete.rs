//! Deletes a group through its log.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use littleraft::Replica;
use littleraft::internal::deletion;
use littleraft::raw::RawStateMachine;

use crate::departure::Notice;
use crate::error::Error;
use crate::node::Node;
use crate::replicas::Replicas;
use crate::transport::TICK;

/// The time for which a call waits until this host has deleted its files.
const DISCARD_MAX: Duration = Duration::from_secs(10);
const NOTICE_INTERVAL: Duration = Duration::from_millis(500);

/// Commits the deletion, and waits for the manager to discard the replica. It blocks on the disk.
pub(crate) async fn delete<M: RawStateMachine>(
    replicas: Arc<Replicas<M>>,
    group: u64,
) -> Result<(), Error> {
    let Replicas { node, directory, .. } = &*replicas;
    let is_deleted = || -> Result<bool, Error> {
        let departure = directory.departure(group)?;
        Ok(departure.is_some_and(|last| last.is_deletion()) && !directory.contains(group)?)
    };
    let replica = match node.get(group) {
        Ok(replica) => replica,
        Err(error) => return if is_deleted()? { Ok(()) } else { Err(error) },
    };
    let change = replica.change_members(deletion());
    let committed = match select(change, pin!(request_space(node, group, &replica))).await {
        Either::Left((committed, _)) => committed,
    };
    // The deletion may have stopped the replica before it could report the outcome.
    if committed.is_ok() || replica.status().stopped.is_some() {
        let deadline = node.host.monotonic() + DISCARD_MAX;
        while node.host.monotonic() < deadline && node.check_running().is_ok() {
            if is_deleted()? {
                return Ok(());
            }
            node.sleep(TICK).await;
        }
    }
    match full_hosts(node, &replica) {
        hosts if hosts.is_empty() => {
            committed.map(drop).map_err(|source| Error::Delete { group, source })
        }
        hosts => Err(Error::DiskFull { group, hosts }),
    }
}

/// Lets the logs of the group use the reserves of their hosts, until it is cancelled.
async fn request_space<M: RawStateMachine>(node: &Node<M>, group: u64, replica: &Replica<M>) -> ! {
    loop {
        node.reserve.expect_deletion(group);
        let status = replica.status();
        for member in status.membership.members.iter().filter(|member| member.id != status.id) {
            let address = status.moved.get(&member.id).unwrap_or(&member.address);
            node.endpoint.notify(address, group, &Notice::Deletion);
        }
        node.sleep(NOTICE_INTERVAL).await;
    }
}

/// Returns the members whose reserve is not enough.
fn full_hosts<M: RawStateMachine>(node: &Node<M>, replica: &Replica<M>) -> Vec<u64> {
    let peers = node.endpoint.peers();
    let is_full = |id: &u64| match peers.get(id) {
        Some(peer) => peer.is_up && peer.report.is_disk_full == Some(true),
        None => *id == node.endpoint.id && node.reserve.is_exhausted(),
    };
    replica.status().membership.members.iter().map(|member| member.id.0).filter(is_full).collect()
}
