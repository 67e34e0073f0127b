//! A new replica that asks a member to accept it into the group.

use std::time::Duration;

use little_raft_core::{ChangeError, Member};

use crate::error::MembersError;
use crate::identity::meaning;

/// How long the group may take to accept a replica. The replica waits a little longer for the answer.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the group has refused a newcomer only because it has a member with this id. An operator may have added that one
/// for this very replica.
pub fn may_be_expected(refused: &MembersError) -> bool {
    matches!(refused, MembersError::Refused(ChangeError::Known(_)))
}

/// Checks whether a newcomer may take the place of a member with its id. Returns `None` if `members` has none, because it is
/// not the newest membership.
///
/// Rule 13: no data directory may belong to that member yet, because the newcomer's directory is empty. A newcomer at the member's own
/// address has lost its directory, and counts once the leader has renewed it.
pub fn check_expected(members: &[Member], newcomer: &Member) -> Option<Result<(), String>> {
    let id = newcomer.id;
    let member = members.iter().find(|member| member.id == id)?;
    let is_elsewhere = meaning(&member.address) != meaning(&newcomer.address);
    Some(if member.directory_id.is_some() && is_elsewhere {
        Err(format!(
            "id {id} belongs to a member with another data directory; take an id that no member has had, or remove that \
             member first"
        ))
    } else if member.witness != newcomer.witness {
        let kind = match member.witness {
            true => "witness",
            false => "full replica",
        };
        Err(format!(
            "member {id} was added as a {kind}; start it as one"
        ))
    } else {
        Ok(())
    })
}
