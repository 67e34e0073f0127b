//! Helpers for tests with a single replica.

use littleraft_core::message::Body;
use littleraft_core::{Config, Identity, MemberId, Membership, Message, ReplicaId};

/// Returns the first data directory of a replica.
pub fn member_id(id: u64) -> MemberId {
    MemberId::new(id, 100 + id)
}

/// Returns the default configuration of a replica.
pub fn config(id: u64) -> Config {
    let identity =
        Identity { cluster: 9, replica: ReplicaId(id), directory_id: member_id(id).directory_id };
    Config::new(&identity, 1)
}

/// Returns the first membership of a cluster with these voters.
pub fn voters(ids: impl IntoIterator<Item = u64>) -> Membership {
    Membership::of_voters(ids.into_iter().map(member_id))
}

/// Returns a message from replica `from` to replica 1.
pub fn message(from: u64, term: u64, body: Body) -> Message {
    Message { cluster: 9, from: member_id(from), to: member_id(1), process: 1, term, body }
}
