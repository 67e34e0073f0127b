//! Notifies a replica that it was removed from the cluster.
//!
//! The leader stops replicating to a removed member, possibly before that member has received its
//! removal. The removed replica then keeps requesting votes (thesis §4.2.3). As an extension, any
//! member that has committed the removal replies with a notification, so that the replica stops.

use crate::message::Body;
use crate::{LogId, MemberId, Raft, RaftEvent};

impl Raft {
    /// Notifies a candidate if its removal is committed. A replica that is not in its own
    /// membership sends nothing, because it is still catching up and may lack newer members.
    pub(crate) fn notify_if_removed(&mut self, candidate: MemberId) {
        let membership = self.server.membership();
        if self.is_removal_committed(candidate) && membership.contains(self.server.config.id) {
            let notice = Body::Removed {
                committed: self.server.log.position_at(self.server.commit_index),
                is_replaced: membership.member(candidate.replica).is_some(),
            };
            self.server.send(candidate, notice);
        }
    }

    /// Marks this replica as removed and emits an event, if its own removal is committed.
    pub(crate) fn report_own_removal(&mut self) {
        if self.is_removal_committed(self.server.config.id) {
            let committed = self.server.log.position_at(self.server.commit_index);
            self.handle_removed(committed, false);
        }
    }

    fn is_removal_committed(&self, id: MemberId) -> bool {
        let server = &self.server;
        server.log.membership_index() <= server.commit_index && !server.membership().contains(id)
    }

    /// Marks this replica as removed. `committed` is the sender's last committed entry.
    ///
    /// The notification is ignored if that entry may precede this replica's addition, because a
    /// lagging sender cannot distinguish a new member from a removed one.
    pub(crate) fn handle_removed(&mut self, committed: LogId, is_replaced: bool) {
        let is_outdated = committed.index() < self.server.log.membership_index()
            || committed < self.lost_data.lost_up_to();
        if is_outdated || self.is_removed {
            return;
        }
        self.is_removed = true;
        self.server.report(if is_replaced { RaftEvent::Replaced } else { RaftEvent::Removed });
    }
}
