//! Finds the members that can take part in a repair.
//!
//! The member file may be out of date, because members can be replaced while this one is down. A
//! search therefore also follows the configured addresses, and the member lists in peers' replies.

use littleraft_core::{Member, Membership, ReplicaId};

use super::{MemberFile, Peers, RepairError, Repairer};
use crate::peer::PeerReply;

/// The id of a peer of which only the address is known.
const UNKNOWN: ReplicaId = ReplicaId(0);
/// The maximum number of peers that one search queries.
const PEERS_MAX: usize = 256;
const REMEDY: &str = "if the other members can never form a majority again, and a restart of this \
    one does not help, run `recover` on a healthy member, or restore a backup";

impl Repairer {
    /// Calls `attempt` for each full member that responds, until it succeeds or fails permanently.
    /// Otherwise, the error lists the reason for each member.
    pub(super) fn try_each(
        &self,
        file: &MemberFile,
        peers: &dyn Peers,
        mut attempt: impl FnMut(&Member, PeerReply) -> Result<(), RepairError>,
    ) -> Result<(), RepairError> {
        let lacks_self =
            |members: &[Member]| members.iter().all(|it| it.id != file.identity.replica);
        let mut reasons = Vec::new();
        for (peer, reply) in self.search(file, peers) {
            let outcome = reply.and_then(|reply| {
                // Confirm the removal, because the peer's own list may be stale or uncommitted.
                if reply.has_leader
                    && lacks_self(&reply.members)
                    && file
                        .committed_members(peers, &peer)
                        .is_some_and(|it| lacks_self(&it.members))
                {
                    self.remove_outer_copy();
                    return Err(RepairError::Removed);
                }
                attempt(&peer, reply)
            });
            match outcome {
                Err(RepairError::Waiting(why)) => {
                    reasons.push(format!("member {}: {why}", peer.id))
                }
                outcome => return outcome,
            }
        }
        if reasons.is_empty() {
            return Err(RepairError::Alone);
        }
        let reasons = reasons.join("; ");
        Err(RepairError::Waiting(format!("{reasons}; {REMEDY}")))
    }

    /// Queries the peers one by one, and yields the outcome for each full member.
    fn search(
        &self,
        file: &MemberFile,
        peers: &dyn Peers,
    ) -> impl Iterator<Item = (Member, Result<PeerReply, RepairError>)> {
        let mut known: Vec<Member> = file.others().cloned().collect();
        known.sort_by_key(|peer| peer.witness);
        for address in &self.addresses {
            if known.iter().all(|peer| peer.address != *address) {
                known.push(Member::voter(UNKNOWN, address));
            }
        }
        let query = move |index: usize| {
            let peer = known.get(index)?.clone();
            let reply = file.peer_info(peers, &peer);
            for listed in reply.iter().flat_map(|reply| &reply.members) {
                let is_same = |it: &Member| (it.id, &it.address) == (listed.id, &listed.address);
                if listed.id != file.identity.replica && !known.iter().any(is_same) {
                    known.push(listed.clone());
                }
            }
            Some((peer, reply))
        };
        (0..PEERS_MAX)
            .map_while(query)
            .filter(|(peer, _)| peer.id != UNKNOWN && !peer.witness)
    }
}

impl MemberFile {
    /// Returns the description of a peer, provided that it belongs to this member's cluster.
    fn peer_info(&self, peers: &dyn Peers, peer: &Member) -> Result<PeerReply, RepairError> {
        let peer_info = peers.peer_info(peer)?;
        let instances = peer_info.instance.zip(self.members.instance);
        if peer_info.cluster != self.identity.cluster
            || instances.is_some_and(|(theirs, own)| theirs != own)
        {
            return Err(RepairError::Waiting("it belongs to another cluster".into()));
        }
        Ok(peer_info)
    }

    /// Returns the committed membership, if the peer is caught up with this member's cluster.
    fn committed_members(&self, peers: &dyn Peers, peer: &Member) -> Option<Membership> {
        let own = self.members.instance;
        peers
            .members(peer)
            .filter(|it| own.is_none() || own == it.instance)
    }
}
