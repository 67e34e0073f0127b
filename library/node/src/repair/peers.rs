//! The requests that a corrupt member sends to its peers.

use littleraft_core::{Member, Membership};

use super::RepairError;
use crate::peer::{Demotion, PeerReply};
use crate::status::Status;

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
}

/// Returns whether the cluster can commit without the replica that has this status: a quorum of the
/// other members has a leader and is caught up, and one of them is eligible to lead.
pub fn others_form_majority(own: &Status, peers: &dyn Peers) -> bool {
    let is_ready = |peer: &&Member| {
        let reply = peers.peer_info(peer);
        reply.is_ok_and(|reply| reply.has_leader && reply.instance == own.instance)
            && (peer.witness || peers.members(peer).is_some())
    };
    let others = own.members.iter().filter(|peer| peer.id != own.id);
    let ready = Vec::from_iter(others.filter(is_ready).map(|peer| peer.id));
    let members = own.membership();
    members.has_quorum(|id| ready.contains(&id)) && ready.iter().any(|id| members.may_lead(*id))
}
