//! Lets the replicas of one process take turns at expensive work.

use std::future::ready;
use std::time::Duration;

use futures_util::future::BoxFuture;
use littleraft_core::ReplicaId;

/// Work for which a replica waits until it is its turn.
#[derive(Clone, Copy, Debug)]
pub enum Chore {
    /// Saving a snapshot.
    Save,
    /// Saving a snapshot only because of the age of the changes, and the time for which that uses
    /// up the write budget.
    SaveChanges(Duration),
    /// Sending a snapshot to this replica.
    Send(ReplicaId),
    /// Starting a comparison, and the cooldown that must follow it.
    Compare(Duration),
}

/// Keeps other replicas waiting until it is dropped, unless it is `None`.
pub type Turn = Option<Box<dyn Send>>;

/// Decides when a replica may do a [`Chore`].
pub trait Turns: Send + Sync {
    /// Waits for a turn. Cancel-safe.
    fn take(&self, chore: Chore) -> BoxFuture<'static, Turn>;
}

/// The turns of a replica that is alone in its process, and therefore never waits.
pub(crate) struct Alone;

impl Turns for Alone {
    fn take(&self, _: Chore) -> BoxFuture<'static, Turn> {
        Box::pin(ready(None))
    }
}
