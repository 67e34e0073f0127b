//! The requests that a stopped member sends to its peers.

use std::io::{self, Read};

use little_raft_core::{Identity, Member, Membership, SnapshotMeta};

use super::RepairError;
use crate::peer::{Demotion, PeerReply};

/// Access to the other members. Each method makes one attempt, and fails with
/// [`RepairError::Waiting`] if a retry may succeed.
#[allow(clippy::missing_errors_doc)]
pub trait Peers {
    /// Returns the peer's description of itself.
    fn peer_info(&self, peer: &Member) -> Result<PeerReply, RepairError>;

    /// Returns the committed membership, provided that the peer has applied all entries that were
    /// committed before this call.
    fn members(&self, peer: &Member) -> Option<Membership>;

    /// Requests a demotion through the peer, and succeeds once it is committed.
    fn demote(&self, peer: &Member, demotion: &Demotion) -> Result<(), RepairError>;

    /// Starts downloading a snapshot that covers at least `index_min`, on behalf of `own`.
    fn download(&self, peer: &Member, own: &Identity, index_min: u64) -> io::Result<Snapshot>;
}

/// The metadata and the contents of a peer's snapshot.
type Snapshot = (SnapshotMeta, Box<dyn Read>);

/// Checks that a peer can provide a state that includes the entry at `index`.
pub(super) fn check_source(peer_info: &PeerReply, index: u64) -> Result<(), RepairError> {
    if peer_info.applied < index {
        return Err(RepairError::Waiting(format!(
            "it has not applied entry {index}"
        )));
    }
    Ok(())
}
