//! The events that lead from one state to the next.

use little_raft_core::ReplicaId;

use crate::letter::Letter;

/// One event. The outputs of a replica are carried out at once, except for flushes and deliveries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Time advances to a replica's deadline, and the replica wakes. Other replicas whose deadline has passed too wake
    /// later.
    Timeout(ReplicaId),
    /// The same, while the clock of the second replica loses as much time as the bounds allow.
    TimeoutWhileSlow(ReplicaId, ReplicaId),
    /// The oldest message on a link arrives.
    Deliver(Letter),
    /// The oldest message on a link is delayed, and later messages overtake it.
    HoldUp(Letter),
    /// A delayed message arrives. If this never happens, the message was lost.
    Straggle(Letter),
    /// The oldest message on a link arrives, and a copy of it is delayed.
    Duplicate(Letter),
    /// The oldest pending write becomes durable, and the replica is notified.
    Flush(ReplicaId),
    /// A replica crashes and restarts. It loses all writes that were not flushed.
    Crash(ReplicaId),
    /// A client proposes a command to a replica that believes it is the leader.
    Propose(ReplicaId),
    /// A client reads at a replica.
    Read(ReplicaId),
    /// A replica saves a snapshot of its applied state and compacts its log up to there.
    Compact(ReplicaId),
    /// A client proposes the membership change with this number to a replica that believes it is the leader.
    Change(ReplicaId, usize),
}
