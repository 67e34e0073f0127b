//! A stream of a replica's status changes.

use littleraft::Replica;
use littleraft::raw::RawStateMachine;
use littleraft::status::Status;

/// A stream of a replica's status changes. A slow consumer misses intermediate changes and receives
/// the latest status.
pub struct StatusChanges<M: RawStateMachine> {
    replica: Replica<M>,
    revision: u64,
}

impl<M: RawStateMachine> StatusChanges<M> {
    /// Creates a stream whose first item is the current status.
    pub fn new(replica: &Replica<M>) -> Self {
        let replica = replica.clone();
        Self {
            replica,
            revision: 0,
        }
    }

    /// Waits for the next change. Returns `None` once the replica has stopped.
    pub async fn next(&mut self) -> Option<Status> {
        let revision = self.revision;
        let changed = self
            .replica
            .status_when(move |status| status.revision > revision);
        let status = changed
            .await
            .ok()
            .filter(|status| status.stopped.is_none())?;
        self.revision = status.revision;
        Some(status)
    }
}
