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
use crate::figure2::server::Server;
use crate::thesis::catch_up::has_caught_up;
use crate::{Change, ChangeError, MemberId, ProposalNumber, Replacement};

impl Leader {
    /// Checks that no claimed replica id belongs to a data directory that is in contact.
    pub(crate) fn check_claims(
        &self,
        server: &Server,
        changes: &[Change],
    ) -> Result<(), ChangeError> {
        let is_claimed = |id: &MemberId| {
            let claims =
                |change: &_| matches!(change, Change::Claim(new) if new.replica == id.replica);
            changes.iter().any(claims)
        };
        let mut claimed = server.membership().ids().filter(is_claimed);
        match claimed.find(|id| !self.is_silent(server, *id)) {
            Some(id) => Err(ChangeError::StillActive(id.replica)),
            None => Ok(()),
        }
    }

    /// Promotes a replacement that has caught up, or drops it if the old directory has returned.
    pub(crate) fn end_replacement(&mut self, server: &mut Server) {
        for offset in 0..server.membership().members.len() {
            let membership = server.membership();
            let member = &membership.members[offset];
            let old = member.member_id();
            let Some(new) = member.replacement else {
                continue;
            };
            if !self.may_change_membership(server) || membership.is_joint() {
                return;
            }
            // A delayed reply from the old directory cannot cover the entry that added the new one.
            let required = server.log.membership_index();
            let new_id = MemberId::new(old.replica, new.directory_id);
            let replacement = if has_caught_up(server, &self.peers, old, required) {
                None
            } else if has_caught_up(server, &self.peers, new_id, required)
                && self.is_silent(server, old)
            {
                Some(Replacement { is_promoted: true, ..new })
            } else {
                continue;
            };
            let mut next = membership.next_version();
            next.members[offset].replacement = replacement;
            let next = membership.step_toward(next);
            if self.begin_change(server, ProposalNumber::NONE, &next).is_ok() {
                return;
            }
        }
    }

    fn is_silent(&self, server: &Server, id: MemberId) -> bool {
        let peer = self.peers.get(&id);
        peer.is_some_and(|peer| !peer.link.is_in_contact(server))
    }
}
