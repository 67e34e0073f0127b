//! Lets an initial member without data detect that its cluster already exists.
//!
//! Such a member is either new or has been wiped. Two wiped members out of three could elect each
//! other and bootstrap the cluster again, while the third has all the data. Each of them therefore
//! first sends a pre-vote request to all other initial members, and takes no part in elections
//! until they have replied:
//!
//! ```text
//!   2 -> 1, 3   pre-vote request, with an empty log
//!   1 -> 2      rejected, because replica 1 is waiting too
//!   3 -> 2      Replaced: the id is bound to another data directory
//! ```
//!
//! The wait ends after [`Config::bootstrap_wait`](crate::Config::bootstrap_wait), so that one
//! failed host does not block the first start. A sole initial member has no peers to query, so it
//! spends that time listening for members that have joined since.

use alloc::collections::BTreeSet;

use super::MemberStatus;
use crate::config::nanos;
use crate::message::Body;
use crate::raft::Common;
use crate::{RaftEvent, ReplicaId};

impl Common {
    /// Starts the check for an existing cluster, if this replica has no data and has never voted.
    pub(crate) fn begin_bootstrap(&mut self) {
        let is_initial_member = self.log.membership().member(self.config.id).is_some();
        let is_new = self.log.last().index == 0 && self.vote.is_none();
        let others = BTreeSet::from_iter(self.other_voters());
        let wait = nanos(self.config.bootstrap_wait);
        if is_initial_member && is_new && wait > 0 && self.may_vote() {
            self.status = MemberStatus::Bootstrapping {
                silent: others,
                until: self.now.monotonic + wait,
            };
            self.heartbeat_timer.start(self.now.monotonic);
        }
    }

    /// Queries the initial members that have not replied yet. Called once per heartbeat interval.
    pub(crate) fn query_initial_members(&mut self) {
        let MemberStatus::Bootstrapping { silent, until } = self.status.clone() else {
            return;
        };
        if self.now.monotonic >= until {
            return self.end_bootstrap();
        }
        let request = Body::RequestVote(self.pre_vote());
        for id in silent {
            self.send(id, request.clone());
        }
        self.schedule_heartbeat();
    }

    /// Records a reply from another initial member. A granted vote does not count yet.
    pub(crate) fn initial_member_answered(&mut self, from: ReplicaId) {
        if let MemberStatus::Bootstrapping { silent, .. } = &mut self.status {
            silent.remove(&from);
            if silent.is_empty() {
                self.end_bootstrap();
            }
        }
    }

    pub(crate) fn end_bootstrap(&mut self) {
        if let MemberStatus::Bootstrapping { .. } = self.status {
            self.status = MemberStatus::Member;
        }
    }

    /// Notifies a candidate if a committed membership binds its id to another data directory.
    pub(crate) fn notify_if_replaced(&mut self, to: ReplicaId, directory_id: u64) {
        let membership = self.log.membership_at(self.committed);
        let member = membership.member(to);
        if member.is_some_and(|member| !member.matches_directory(directory_id)) {
            let replaced = Body::Replaced(membership.version);
            self.send_to_directory(to, directory_id, replaced);
        }
    }

    /// Records that the membership with this version binds this id to another data directory.
    ///
    /// This is persisted, because the replica could otherwise restart and vote for a lagging member
    /// that has missed the binding. That member has the same instance id as the others.
    pub(crate) fn handle_replaced(&mut self, version: u64) {
        if !self.is_bound_here() && self.status.replaced_in().is_none() {
            self.status = MemberStatus::Wiped { version };

            self.disk.save_hard_state();
            self.report_replacement();
        }
    }

    /// Emits an event if this replica's id is bound to another data directory.
    pub(crate) fn report_replacement(&mut self) {
        let replaced_in = self.status.replaced_in();
        self.out.events.extend(replaced_in.map(RaftEvent::Replaced));
    }

    /// Restores this replica's rights once a committed membership binds it to this data directory.
    pub(crate) fn update_replaced(&mut self) {
        let mut committed = self.log.memberships_up_to(self.committed);
        if self.status.replaced_in().is_some() && committed.any(|it| self.is_bound_by(it)) {
            self.status = MemberStatus::Member;
        }
    }

    /// Returns whether the committed membership binds this data directory. A wiped directory has a
    /// new id, so such a membership is newer than the loss. Versions are not compared, because a
    /// forged version could exceed all real ones.
    fn is_bound_here(&self) -> bool {
        self.is_bound_by(self.log.membership_at(self.committed))
    }
}
