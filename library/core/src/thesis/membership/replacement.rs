//! Replaces a member's data directory after it was lost.
//!
//! The new directory has none of the old one's votes and entries, so it is a new member that only
//! shares the replica id. It takes the old one's place by joint consensus:
//!
//! ```text
//!   voters 1, 2, 3a                       3b claims the id, while 3a is silent
//!   voters 1, 2, 3a; learner 3b           3b catches up
//!   voters 1, 2, 3a and voters 1, 2, 3b   joint
//!   voters 1, 2, 3b
//! ```
//!
//! If the cluster needs the old directory for a majority, nothing is committed.

use crate::figure2::leader::Leader;
use crate::figure2::server::Common;
use crate::thesis::catch_up::has_caught_up;
use crate::{Change, ChangeError, MemberId, Replacement};

impl Leader {
    /// Checks that no claimed replica id belongs to a data directory that is in contact.
    pub(crate) fn check_claims(
        &self,
        common: &Common,
        changes: &[Change],
    ) -> Result<(), ChangeError> {
        let is_claimed = |id: &MemberId| {
            let claims =
                |change: &_| matches!(change, Change::Claim(new) if new.replica == id.replica);
            changes.iter().any(claims)
        };
        let mut claimed = common.membership().ids().filter(is_claimed);
        match claimed.find(|id| !self.is_silent(common, *id)) {
            Some(id) => Err(ChangeError::StillActive(id.replica)),
            None => Ok(()),
        }
    }

    /// Promotes a replacement that has caught up, or drops it if the old directory has returned.
    pub(crate) fn end_replacement(&mut self, common: &mut Common) {
        for at in 0..common.membership().members.len() {
            let membership = common.membership();
            let member = &membership.members[at];
            let (old, Some(new)) = (member.member_id(), member.replacement) else {
                continue;
            };
            if !self.may_change_membership(common) || membership.is_joint() {
                return;
            }
            // A delayed reply from the old directory cannot cover the entry that added the new one.
            let wanted = common.log.membership_index();
            let new_id = MemberId::new(old.replica, new.directory_id);
            let replacement = if has_caught_up(common, &self.peers, old, wanted) {
                None
            } else if has_caught_up(common, &self.peers, new_id, wanted)
                && self.is_silent(common, old)
            {
                Some(Replacement {
                    is_promoted: true,
                    ..new
                })
            } else {
                continue;
            };
            let mut next = membership.next_version();
            next.members[at].replacement = replacement;
            let next = membership.step_toward(next);
            if self.begin_change(common, 0, &next).is_ok() {
                return;
            }
        }
    }

    fn is_silent(&self, common: &Common, id: MemberId) -> bool {
        let peer = self.peers.get(&id);
        peer.is_some_and(|peer| !peer.link.is_in_contact(common))
    }
}
