//! Majorities, counted independently of the code under test.

use littleraft_core::{MemberId, Membership, Role};

/// Returns the voting data directories before and after the change in progress.
fn voters(membership: &Membership) -> [Vec<MemberId>; 2] {
    let mut old = Vec::new();
    let mut new = Vec::new();
    for member in &membership.members {
        let id = |directory_id| MemberId::new(member.id, directory_id);
        let current = member.directory_id.expect("member should have joined");
        let promoted = member.replacement.filter(|next| next.is_promoted);
        if member.role == Some(Role::Voter) {
            old.push(id(current));
        }
        if member.next_role == Some(Role::Voter) {
            new.push(id(promoted.map_or(current, |next| next.directory_id)));
        }
    }
    [old, new]
}

/// Returns whether `holds` is true for a majority of the voters. In a joint configuration, both
/// majorities are needed.
pub(crate) fn has_quorum(membership: &Membership, holds: impl Fn(MemberId) -> bool) -> bool {
    let has_majority =
        |ids: &Vec<MemberId>| 2 * ids.iter().filter(|id| holds(**id)).count() > ids.len();
    voters(membership).iter().all(has_majority)
}

/// Returns whether this data directory is a voter in either half of the configuration.
pub(crate) fn is_voter(membership: &Membership, id: MemberId) -> bool {
    voters(membership).iter().any(|ids| ids.contains(&id))
}
