//! The membership as applications see it.
//!
//! The core's types are part of the wire format, and describe joint configurations and data
//! directories. These types omit both, so that the format can change without the API.

use littleraft_core::{self as core, ReplicaId, Timing};
use serde::{Deserialize, Serialize};

/// The members of a cluster and their shared settings. The Raft paper calls this a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Membership {
    /// The version, which increases with every change.
    pub version: u64,
    /// All members, ordered by id.
    pub members: Vec<Member>,
    /// The timeouts that [`set_timing`](crate::Replica::set_timing) has set for the whole cluster.
    /// If it is `None`, each replica uses its own.
    pub timing: Option<Timing>,
    /// The [version](crate::StateMachine::VERSION) of the state machine that the cluster uses.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub state_machine_version: u32,
}

fn is_zero(version: &u32) -> bool {
    *version == 0
}

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Member {
    /// The member's replica id.
    pub id: ReplicaId,
    /// The member's peer address, in the transport's format (`host:port` for TCP).
    pub address: String,
    /// The current role.
    pub role: Role,
    /// The role that the member is going to have, or `None` if it is being removed. It differs from
    /// [`role`](Self::role) during a change, and while a new voter is catching up as a learner.
    pub next_role: Option<Role>,
    /// Whether the member is a [witness](crate::membership::Witness). This never changes.
    pub is_witness: bool,
    /// Whether the member has lost its data, and is catching up with a new data directory. It does
    /// not vote in the meantime, although it keeps its role.
    pub is_rejoining: bool,
    /// The leadership [priority](crate::membership::MemberChange::set_priority).
    pub priority: u32,
    /// Data of the application, such as the member's client address. It is empty by default.
    pub metadata: String,
    /// The port of the member's admin endpoint at the host of its address, if it has announced one.
    pub admin_port: Option<u16>,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Role {
    /// A member that votes and counts toward majorities.
    Voter,
    /// A member that receives the log, but neither votes nor counts toward majorities (Raft thesis
    /// §4.2.1).
    Learner,
}

impl Membership {
    /// Returns the member with this id.
    pub fn member(&self, id: impl Into<ReplicaId>) -> Option<&Member> {
        let id = id.into();
        self.members.iter().find(|member| member.id == id)
    }

    /// Returns the members whose current role is [`Voter`](Role::Voter), including witnesses.
    pub fn voters(&self) -> impl Iterator<Item = ReplicaId> {
        let voters = self.members.iter().filter(|member| member.role == Role::Voter);
        voters.map(|member| member.id)
    }
}

#[doc(hidden)]
impl From<&core::Membership> for Membership {
    fn from(stored: &core::Membership) -> Self {
        let members = stored.members.iter().map(Member::from).collect();
        Self {
            version: stored.version,
            members,
            timing: stored.timing,
            state_machine_version: stored.version_of_state_machine(),
        }
    }
}

#[doc(hidden)]
impl From<&core::Member> for Member {
    fn from(stored: &core::Member) -> Self {
        let role = |is_voter| if is_voter { Role::Voter } else { Role::Learner };
        let next_role = |next| role(next == core::Role::Voter || stored.promote_when_caught_up);
        Self {
            id: stored.id,
            address: stored.address.clone(),
            role: role(stored.role == Some(core::Role::Voter)),
            next_role: stored.next_role.map(next_role),
            is_witness: stored.witness,
            is_rejoining: stored.replacement.is_some(),
            priority: stored.priority,
            metadata: stored.metadata.clone(),
            admin_port: stored.admin_port,
        }
    }
}

#[cfg(test)]
mod tests {
    use littleraft_core::Change;

    use super::*;

    #[test]
    fn next_role_shows_pending_changes() {
        let initial = core::Membership::initial([1, 2].map(|id| core::Member::voter(id, "")));
        let changes = [Change::Remove(2.into()), Change::Add(core::Member::voter(3, "three"))];
        let joint = Membership::from(&initial.with_changes(&changes).unwrap());
        let roles: Vec<_> =
            joint.members.iter().map(|member| (member.role, member.next_role)).collect();
        let voter = Some(Role::Voter);
        assert_eq!(roles, [(Role::Voter, voter), (Role::Voter, None), (Role::Learner, voter)]);
        assert!(joint.voters().eq([1, 2].map(ReplicaId)));
    }
}
