//! Majorities, counted independently of the code under test.

use littleraft_core::{Member, Membership, ReplicaId, Role};

/// Returns whether `holds` is true for a majority of the voters. In a joint configuration, both
/// majorities are needed.
pub(crate) fn has_quorum(membership: &Membership, holds: impl Fn(ReplicaId) -> bool) -> bool {
    let has_majority = |role: fn(&Member) -> Option<Role>| {
        let voters = membership.members.iter();
        let voters = voters.filter(|member| role(member) == Some(Role::Voter));
        let (count, held) = voters.fold((0, 0), |(count, held), voter| {
            (count + 1, held + usize::from(holds(voter.id)))
        });
        2 * held > count
    };
    has_majority(|member| member.role) && has_majority(|member| member.next_role)
}

/// Returns whether this replica is a voter in either half of the configuration.
pub(crate) fn is_voter(membership: &Membership, id: ReplicaId) -> bool {
    let voter = Some(Role::Voter);
    let mut members = membership.members.iter();
    members.any(|member| member.id == id && (member.role == voter || member.next_role == voter))
}
