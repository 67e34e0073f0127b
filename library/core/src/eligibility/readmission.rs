//! Re-admits a member whose data directory is not the one that it is bound to.
//!
//! The directory may be empty, or it may be an earlier one that was replaced while its volume was
//! unavailable. In both cases it lacks the votes and acknowledgments of the bound directory, so it
//! must not count in its place. Re-admission consists of three ordinary membership changes, each
//! committed before the next:
//!
//! ```text
//!   1. Change::Readmit demotes the voter to learner; until then, the bound directory counts
//!   2. Change::Bind    binds the learner to the new directory, and resets its progress
//!   3. promotion       restores its vote once it has caught up
//! ```
//!
//! A replica requests the first two steps when a leader addresses another directory. A replica with
//! corrupt data cannot run, so it requests the first step from a peer, and discards its data only
//! after the commit. If the cluster needs the bound directory for a majority, nothing is committed
//! and nothing is discarded.

use alloc::vec::Vec;

use super::MemberStatus;
use crate::leader::Leader;
use crate::message::Body;
use crate::raft::Common;
use crate::{Change, ChangeError, LogId, Message, ReplicaId};

/// The number of configured election timeouts for which a member must be silent before it is
/// demoted, because the request may come from a copy of a member that is still running. The silence
/// must also last for two effective timeouts.
pub const DEMOTION_SILENCE: u32 = 10;

impl Common {
    /// Handles a message that is addressed to another data directory with this replica's id.
    pub(crate) fn request_readmission(&mut self, message: &Message) {
        let Some(of) = message.to_directory_id else {
            return;
        };
        if let MemberStatus::Bootstrapping { .. } = self.status {
            self.handle_replaced(self.log.membership().version);
        }
        // A candidate cannot re-admit this replica, but it can unblock a witness whose disk is full
        // (see `witness.rs`).
        let is_candidate = matches!(message.body, Body::RequestVote(_));
        let is_replaced = self.status.replaced_in().is_some();
        let can_help = message.body.is_from_leader() || (is_candidate && is_replaced);
        if !self.config.requests_readmission || !can_help {
            return;
        }
        let last = self.log.last();
        if last.index == self.log.base().index || self.latest_instance().is_none() {
            self.handle_replaced(self.log.membership().version);
        }
        // A log with another, uncommitted instance id may hold the last copy of another cluster.
        let is_same_instance = self.latest_instance() == message.instance;
        if self.status.replaced_in().is_some() || is_same_instance {
            let request = Body::Readmit { of, last };
            self.send_to_directory(message.from, message.from_directory_id, request);
        }
    }
}

impl Leader {
    /// Takes the next step of a re-admission. The replica repeats its request after each heartbeat.
    pub(crate) fn handle_readmit(&mut self, common: &mut Common, message: &Message) {
        let (id, Body::Readmit { last, .. }) = (message.from, &message.body) else {
            return;
        };
        if self.transfer.is_some() {
            return;
        }
        let mut changes = Vec::from([Change::Readmit(id, *last)]);
        if !common.log.membership().is_voter(id) {
            changes.push(Change::Bind(id, message.from_directory_id));
        }
        // A rejected change is retried with the next request.
        let _ = self.change_membership(common, 0, &changes);
    }

    /// Checks that a member, whose log ends at `last`, can be demoted.
    pub(crate) fn check_demotion(
        &self,
        common: &Common,
        id: ReplicaId,
        last: LogId,
    ) -> Result<(), ChangeError> {
        let minimum = u64::from(DEMOTION_SILENCE) * common.config.timing.election_nanos();
        let is_active = self.progress.get(&id).is_none_or(|peer| {
            let effective = peer.timeout(common).max(common.election_timeout());
            common.now.monotonic < peer.last_contact + minimum.max(2 * effective)
        });
        if is_active {
            Err(ChangeError::StillActive(id))
        } else if last > common.log.last() {
            // The cluster has lost entries, and this member may have the last copy.
            Err(ChangeError::NewerLog(id))
        } else {
            Ok(())
        }
    }
}
