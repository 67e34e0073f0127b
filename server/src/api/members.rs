//! Builds etcd's member list from the Raft membership and each member's published attributes.

use littleraft::membership::Role;
use littleraft_api::etcdserverpb::Member;

use super::Api;

/// The peer URL of a member that is being added or updated.
pub(super) struct PeerUrl {
    /// The URL.
    pub(super) url: String,
    /// The same address as `host:port`.
    pub(super) address: String,
}

impl Api {
    /// Returns all members sorted by ID. A member that has never started has no name.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.to_etcd_members(&self.node.status().membership.members)
    }

    pub(super) fn to_etcd_members(
        &self,
        members: &[littleraft::membership::Member],
    ) -> Vec<Member> {
        members.iter().map(|member| self.member(member)).collect()
    }

    fn member(&self, member: &littleraft::membership::Member) -> Member {
        let id = member.id.0;
        let attributes = self.reader.attributes();
        // As in etcd, an initial member is listed with its name even before it has published its
        // attributes.
        let found = attributes.get(&id).or_else(|| self.initial_attributes.get(&id));
        let (name, client_ur_ls) =
            found.map(|found| (found.name.clone(), found.client_urls.clone())).unwrap_or_default();
        let scheme = if self.peer_tls.is_some() { "https" } else { "http" };
        Member {
            id,
            name,
            peer_ur_ls: vec![format!("{scheme}://{}", member.address)],
            client_ur_ls,
            // A member that has lost its data does not vote until it has caught up.
            is_learner: member.role != Role::Voter || member.is_rejoining,
            is_witness: member.is_witness,
        }
    }

    /// Returns whether the member has published its name, or is an initial member.
    pub(super) fn is_started(&self, id: u64) -> bool {
        let attributes = self.reader.attributes();
        let found = attributes.get(&id).or_else(|| self.initial_attributes.get(&id));
        found.is_some_and(|found| !found.name.is_empty())
    }
}
