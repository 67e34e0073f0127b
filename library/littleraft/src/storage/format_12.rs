//! The changes that the membership of a cluster needs after format 12.

use littleraft_core::{Change, Membership};

use crate::config::addresses::{hash_members, settings_hash};

/// The first release that applies entries of format 12 correctly.
const RELEASE: (u32, u32) = (0, 4);

/// Returns the next change that a cluster needs whose log has entries of format 12.
pub(crate) fn next_change(membership: &Membership) -> Option<Change> {
    if membership.min_release < Some(RELEASE) {
        return Some(Change::RaiseMinRelease(RELEASE));
    }
    // The hash of a sole initial member used to include its id. With that hash, the cluster would
    // not keep this member from bootstrapping a second one after it has lost its disk.
    let token = membership.token_hash;
    let founder = membership
        .members
        .iter()
        .find(|member| hash_members(token, [(member.id, *member)]) == membership.settings_hash)?;
    let hash = settings_hash(token, std::slice::from_ref(founder));
    Some(Change::SetSettings(founder.id, founder.address.clone(), token, hash))
}
