//! The events that lead from one state to the next.

use littleraft_core::ReplicaId;

use crate::envelope::Envelope;

/// One event. A replica's outputs take effect immediately, except for syncs and message deliveries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Time advances to a replica's deadline, and that replica's timer fires. The timers of other
    /// replicas fire in later events, even if their deadlines have also passed.
    Timeout(ReplicaId),
    /// Like `Timeout`, but while time advances, the clock of the second replica runs as slowly as
    /// the bounds allow.
    TimeoutWhileSlow(ReplicaId, ReplicaId),
    /// The oldest message on a link arrives.
    Deliver(Envelope),
    /// The oldest message on a link is delayed, and later messages overtake it.
    Delay(Envelope),
    /// A delayed message arrives. A delayed message that never arrives models a lost message.
    DeliverDelayed(Envelope),
    /// The oldest message on a link arrives, and a copy of it is delayed.
    Duplicate(Envelope),
    /// The oldest pending write becomes durable, and the replica is notified.
    Sync(ReplicaId),
    /// A replica crashes and restarts, losing all unsynced writes.
    Crash(ReplicaId),
    /// A host loses its disk. It restarts with a new data directory, and waits to be accepted.
    Wipe(ReplicaId),
    /// A replica that considers itself the leader receives the join request of the second host,
    /// which was wiped, and adds its new directory.
    Claim(ReplicaId, ReplicaId),
    /// A replica whose committed membership lists the new directory of the second host accepts it.
    Accept(ReplicaId, ReplicaId),
    /// A client proposes a command to a replica that considers itself the leader.
    Propose(ReplicaId),
    /// A client reads from a replica.
    Read(ReplicaId),
    /// A replica saves a snapshot of its applied state, and compacts its log up to that index.
    Compact(ReplicaId),
    /// A client proposes a membership change, identified by its index in the setting's list of
    /// changes, to a replica that considers itself the leader.
    Change(ReplicaId, usize),
}
