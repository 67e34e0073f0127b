//! Notifies a replica that it was removed from the cluster (thesis §4.2.3).
//!
//! The leader stops replicating to a removed member, possibly before that member has received its
//! removal. The removed replica then requests votes, and any member that has committed the removal
//! replies with a notification.

use super::MemberStatus;
use crate::message::Body;
use crate::raft::Common;
use crate::{Member, RaftEvent, ReplicaId};

impl Member {
    /// Returns whether this member is either unbound or bound to `directory_id`.
    #[doc(hidden)]
    pub fn matches_directory(&self, directory_id: u64) -> bool {
        self.directory_id
            .is_none_or(|bound_to| bound_to == directory_id)
    }
}

impl Common {
    /// Ends the joining status once a committed membership includes this replica.
    pub(crate) fn update_was_member(&mut self) {
        let committed = self.log.memberships_up_to(self.committed);
        let mut own = committed.filter_map(|membership| membership.member(self.config.id));
        if self.status == MemberStatus::Joining
            && own.any(|member| member.matches_directory(self.config.directory_id))
        {
            self.status = MemberStatus::Member;
        }
    }

    /// Notifies a candidate if its removal is committed. The message is addressed to the
    /// candidate's data directory, so that a new replica with the same id ignores it.
    pub(crate) fn notify_if_removed(&mut self, to: ReplicaId, directory_id: u64) {
        if self.status == MemberStatus::Joining {
            return;
        }
        if let Some(version) = self.removed_by(to) {
            self.send_to_directory(to, directory_id, Body::Removed(version));
        }
    }

    /// Checks whether the log contains this leader's removal. Followers wait for a notification
    /// instead, because an entry that they have not received may add them again.
    pub(crate) fn check_own_removal(&mut self) {
        if let Some(version) = self.removed_by(self.config.id) {
            self.handle_removed(version);
        }
    }

    /// Returns the version of the latest membership, if it is committed and excludes `id`.
    fn removed_by(&self, id: ReplicaId) -> Option<u64> {
        let newest = self.log.membership();
        let is_committed = self.log.membership_index() <= self.committed;
        let is_removed = is_committed && newest.member(id).is_none();
        is_removed.then_some(newest.version)
    }

    /// Records that the membership with this version removed this replica.
    pub(crate) fn handle_removed(&mut self, version: u64) {
        if version < self.log.membership().version {
            return;
        }
        match self.status {
            MemberStatus::Joining | MemberStatus::Diverged { .. } | MemberStatus::RolledBack => {
                return;
            }
            MemberStatus::Removed { version: known } if version <= known => return,
            MemberStatus::Member | MemberStatus::Removed { .. } => {
                self.status = MemberStatus::Removed { version }
            }
            // The removal must not restore this replica's right to vote.
            MemberStatus::Bootstrapping { .. } | MemberStatus::Wiped { .. } => {}
        }
        self.out.events.push(RaftEvent::Removed);
    }
}
