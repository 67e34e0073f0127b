//! Quorum calculation, implemented independently of the library.

use littleraft_core::{Member, Membership, ReplicaId, Role};

/// Returns whether `holds` is true for a majority of the voters. A joint membership requires a
/// majority of both the old and the new configuration.
pub(in crate::cluster) fn has_quorum(
    membership: &Membership,
    holds: impl Fn(ReplicaId) -> bool,
) -> bool {
    let has_majority = |role: fn(&Member) -> Option<Role>| {
        let (mut voters, mut held) = (0, 0);
        for member in &membership.members {
            if role(member) == Some(Role::Voter) {
                voters += 1;
                held += u64::from(holds(member.id));
            }
        }
        2 * held > voters
    };
    has_majority(|member| member.role) && has_majority(|member| member.next_role)
}

/// Returns whether this replica is a voter. In a joint membership, being a voter in either the old
/// or the new configuration is sufficient.
pub(super) fn is_voter(membership: &Membership, id: ReplicaId) -> bool {
    let mut members = membership.members.iter();
    let voter = Some(Role::Voter);
    members.any(|member| member.id == id && (member.role == voter || member.next_role == voter))
}
