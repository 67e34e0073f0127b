//! How a replica learns that it was removed from the group (thesis, section 4.2.3).
//!
//! The leader stops sending to a removed member, perhaps before that member has received its removal. The removed
//! replica then asks for votes, and any member that knows the committed removal tells it.

use super::Standing;
use crate::message::Body;
use crate::raft::Common;
use crate::{Member, RaftEvent, ReplicaId};

impl Member {
    /// Whether this member may be the replica with its id and this data directory. It may also be an earlier replica with
    /// the same id and another data directory.
    pub fn may_be(&self, directory_id: u64) -> bool {
        self.directory_id
            .is_none_or(|bound_to| bound_to == directory_id)
    }
}

impl Common {
    /// Notes whether a committed membership contains this replica. If not, it may be about to join.
    pub(crate) fn update_was_member(&mut self) {
        let committed = self.log.memberships_up_to(self.committed);
        let mut own = committed.filter_map(|membership| membership.member(self.config.id));
        if self.standing == Standing::Joining
            && own.any(|member| member.may_be(self.config.directory_id))
        {
            self.standing = Standing::Member;
        }
    }

    /// Tells a replica that asks for votes that it was removed, if that is committed.
    ///
    /// The message names the data directory: a new replica with the same id must not take it for its own removal.
    pub(crate) fn tell_if_removed(&mut self, to: ReplicaId, directory_id: u64) {
        if self.standing == Standing::Joining {
            return;
        }
        if let Some(version) = self.removed_by(to) {
            self.send_to_directory(to, directory_id, Body::Removed(version));
        }
    }

    /// A removed leader learns of its removal from its own log. Followers wait until a member tells them, since the
    /// entries that they lack may add them again.
    pub(crate) fn check_own_removal(&mut self) {
        if let Some(version) = self.removed_by(self.config.id) {
            self.handle_removed(version);
        }
    }

    /// Returns the version of the newest membership, if it is committed and doesn't contain `id`.
    fn removed_by(&self, id: ReplicaId) -> Option<u64> {
        let newest = self.log.membership();
        let is_committed = self.log.membership_index() <= self.committed;
        let is_removed = is_committed && newest.member(id).is_none();
        is_removed.then_some(newest.version)
    }

    /// This replica was removed by the membership of this version.
    pub(crate) fn handle_removed(&mut self, version: u64) {
        if version < self.log.membership().version {
            return;
        }
        match self.standing {
            Standing::Joining | Standing::Diverged { .. } => return,
            Standing::Removed { version: known } if version <= known => return,
            Standing::Member | Standing::Removed { .. } => {
                self.standing = Standing::Removed { version }
            }
            // It must not get the right to vote by this.
            Standing::Bootstrapping { .. } | Standing::Wiped { .. } => {}
        }
        self.out.events.push(RaftEvent::Removed);
    }
}
