//! Quorum calculation, implemented independently of the library.

use littleraft_core::{Member, MemberId, Membership, Role};

/// Stands for the directory of a member that has not reported one, and equals no real directory.
const UNKNOWN_DIRECTORY: u64 = 0;

/// Returns the voters before the change in progress, each with the ID of its data directory.
pub(super) fn old_voters(membership: &Membership) -> impl Iterator<Item = MemberId> {
    membership
        .members
        .iter()
        .filter(|member| member.role == Some(Role::Voter))
        .map(|member| MemberId::new(member.id, member.directory_id.unwrap_or(UNKNOWN_DIRECTORY)))
}

/// Returns the voters after the change in progress.
pub(super) fn new_voters(membership: &Membership) -> impl Iterator<Item = MemberId> {
    let directory = |member: &Member| {
        let promoted = member.replacement.filter(|new| new.is_promoted);
        let directory_id = promoted.map(|new| new.directory_id).or(member.directory_id);
        MemberId::new(member.id, directory_id.unwrap_or(UNKNOWN_DIRECTORY))
    };
    membership.members.iter().filter(|member| member.next_role == Some(Role::Voter)).map(directory)
}

/// Returns whether `holds` is true for a majority of the voters. A joint membership requires a
/// majority of both the old and the new configuration.
pub(super) fn has_quorum(membership: &Membership, holds: impl Fn(MemberId) -> bool) -> bool {
    is_majority(old_voters(membership), &holds) && is_majority(new_voters(membership), &holds)
}

fn is_majority(voters: impl Iterator<Item = MemberId>, holds: &impl Fn(MemberId) -> bool) -> bool {
    let mut in_favor = 0;
    let mut against = 0;
    for voter in voters {
        if holds(voter) {
            in_favor += 1;
        } else {
            against += 1;
        }
    }
    in_favor > against
}

/// Returns whether this data directory is a voter. In a joint membership, being a voter in either
/// the old or the new configuration is sufficient.
pub(super) fn is_voter(membership: &Membership, id: MemberId) -> bool {
    let mut voters = old_voters(membership).chain(new_voters(membership));
    voters.any(|voter| voter == id)
}
