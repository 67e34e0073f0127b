//! Deletes a group through its log.

use std::sync::Arc;
use std::time::Duration;

use littleraft::internal::deletion;
use littleraft::raw::RawStateMachine;

use crate::error::Error;
use crate::replicas::Replicas;
use crate::transport::TICK;

/// The time for which a call waits until this host has deleted its files.
const DISCARD_MAX: Duration = Duration::from_secs(10);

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
    let committed = replica.change_members(deletion()).await;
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
    committed.map(drop).map_err(|source| Error::Delete { group, source })
}
