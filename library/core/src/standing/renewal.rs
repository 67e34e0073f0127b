//! How a member that has lost its data becomes a voter again (rule 13).
//!
//! Its new data directory has forgotten what the old one has promised, so it must not count in that one's place. The group takes three
//! ordinary steps, and each is committed before the next:
//!
//! ```text
//!   1. Change::Renew   the voter becomes a learner; until then its old directory counts, and may come back
//!   2. Change::Bind    the learner gets the new directory, and the leader forgets what the old one had
//!   3. the promotion   it votes again once it has caught up
//! ```
//!
//! An empty replica asks for the first two steps when it hears a leader that means its old directory. A replica with damaged data can't
//! run. It asks for the first step from outside, and gives up its data only after the commit. A group that needs the old directory for
//! its majority commits nothing, so nothing is given up.

use alloc::vec::Vec;

use super::Standing;
use crate::leader::Leader;
use crate::message::Body;
use crate::raft::Common;
use crate::{Change, ChangeError, Message, Position, ReplicaId};

/// A member is renewed only after a silence of this many election timeouts. Whoever asks may be a copy of a member that works.
pub const RENEWAL_SILENCE: u32 = 10;

impl Common {
    /// Answers a leader's message that is meant for another data directory with this replica's id.
    pub(crate) fn ask_for_renewal(&mut self, message: &Message) {
        let Some(of) = message.to_directory_id else {
            return;
        };
        if !self.config.asks_for_renewal || !message.body.is_from_leader() {
            return;
        }
        // Entries that this directory has got in some other way may be of another history.
        let last = self.log.last();
        if last.index == self.log.base().index {
            self.handle_replaced(self.log.membership().version);
        }
        if let Standing::Wiped { .. } = self.standing {
            let request = Body::Renew { of, last };
            self.send_to_directory(message.from, message.from_directory_id, request);
        }
    }
}

impl Leader {
    /// Takes the next step for a replica that asks for the place of its former data directory. It asks again after each heartbeat.
    pub(crate) fn handle_renew(&mut self, common: &mut Common, message: &Message) {
        let (id, Body::Renew { of, last }) = (message.from, &message.body) else {
            return;
        };
        // A late request must not displace a directory that was bound since.
        if common.directory_id_of(id) != Some(*of) || self.transfer.is_some() {
            return;
        }
        let mut changes = Vec::from([Change::Renew(id, *last)]);
        if !common.log.membership().is_voter(id) {
            changes.push(Change::Bind(id, message.from_directory_id));
        }
        let _it_asks_again = self.change_membership(common, 0, &changes);
    }

    /// Checks that this member may give up its data, of which `last` is the newest position that is known.
    pub(crate) fn check_renewal(
        &self,
        common: &Common,
        id: ReplicaId,
        last: Position,
    ) -> Result<(), ChangeError> {
        let now = common.now.monotonic;
        let heard = self.progress.get(&id).map_or(now, |peer| peer.last_contact);
        if now < heard + u64::from(RENEWAL_SILENCE) * common.config.timing.election_nanos() {
            Err(ChangeError::StillActive(id))
        } else if last > common.log.last() {
            // The group has lost entries. That member may have the last copy (rule 15).
            Err(ChangeError::NewerLog(id))
        } else {
            Ok(())
        }
    }
}
