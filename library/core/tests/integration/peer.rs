//! Helpers for tests with a single replica.

use littleraft_core::message::Body;
use littleraft_core::{Identity, Member, Message, ReplicaId};

/// Returns the identity of a replica at its first startup.
pub fn identity(id: u64, initial_members: &[Member]) -> Identity {
    Identity {
        cluster: 9,
        replica: ReplicaId(id),
        directory_id: 100 + id,
        incarnation: 1,
        initial_members: initial_members.to_vec(),
    }
}

/// Returns a message from replica `from` to replica 1.
pub fn message(from: u64, term: u64, body: Body) -> Message {
    Message {
        cluster: 9,
        instance: None,
        from: ReplicaId(from),
        to: ReplicaId(1),
        from_directory_id: 100 + from,
        bound_in: 0,
        to_directory_id: None,
        incarnation: 1,
        term,
        body,
    }
}
