//! Validation of a new replica's request to join the cluster.

use std::time::Duration;

use littleraft_core::{ChangeError, Member};

use crate::error::MembersError;
use crate::identity::canonical_address;

/// How long the cluster may take to add a joining replica. The joining replica waits slightly
/// longer than this for the response.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns whether a join request was rejected only because the id is already in the membership. An
/// operator may have added that member in advance for the joining replica.
pub fn may_be_expected(rejected: &MembersError) -> bool {
    matches!(
        rejected,
        MembersError::Rejected(ChangeError::AlreadyMember(_))
    )
}

/// Checks whether a joining replica may take the place of the member with the same id. Returns
/// `None` if `members` is out of date and has no such member.
///
/// A joining replica has an empty data directory and therefore a new identity, so it may normally
/// only take the place of a member that is not bound to a directory yet. The exception is a replica
/// that joins from the member's own address. Such a replica is treated as the same member after the
/// loss of its data directory, and counts toward a quorum only after the leader has re-admitted it.
pub fn check_expected(members: &[Member], joiner: &Member) -> Option<Result<(), String>> {
    let id = joiner.id;
    let member = members.iter().find(|member| member.id == id)?;
    let is_elsewhere = canonical_address(&member.address) != canonical_address(&joiner.address);
    Some(if member.directory_id.is_some() && is_elsewhere {
        Err(format!(
            "id {id} belongs to a member with a different data directory; use an id that has never \
             been used, or remove that member first"
        ))
    } else if member.witness != joiner.witness {
        let kind = if member.witness {
            "witness"
        } else {
            "full replica"
        };
        Err(format!(
            "member {id} was added as a {kind}; start it as a {kind}"
        ))
    } else {
        Ok(())
    })
}
