//! How an initial member without data learns whether its group exists already (rule 13).
//!
//! Such a member is new, or its data directory was wiped. Two wiped members of three could elect each other. They
//! would bootstrap the group a second time, beside the third, which has all the data. So each first asks all others for a
//! pre-vote. Until they have answered, it neither counts nor grants one:
//!
//! ```text
//!   2 -> 1, 3   pre-vote? I have no entries
//!   1 -> 2      no, I have none either
//!   3 -> 2      Replaced: the group knows your id by another data directory
//! ```
//!
//! Members that don't answer are waited for only for [`Config::bootstrap_wait`](crate::Config::bootstrap_wait), so one
//! dead machine prevents no first start.

use alloc::collections::BTreeSet;

use super::Standing;
use crate::config::nanos;
use crate::message::Body;
use crate::raft::Common;
use crate::{RaftEvent, ReplicaId};

impl Common {
    /// Begins to ask the other initial members, if this replica has no data and has never voted.
    pub(crate) fn begin_bootstrap(&mut self) {
        let is_initial_member = self.log.membership().member(self.config.id).is_some();
        let is_new = self.log.last().index == 0 && self.vote.is_none();
        let others = BTreeSet::from_iter(self.other_voters());
        let wait = nanos(self.config.bootstrap_wait);
        if is_initial_member && is_new && !others.is_empty() && wait > 0 && self.may_vote() {
            self.standing = Standing::Bootstrapping {
                silent: others,
                until: self.now.monotonic + wait,
            };
            self.heartbeat_timer.start(self.now.monotonic);
        }
    }

    /// Every heartbeat interval: asks the initial members that have not answered.
    pub(crate) fn ask_initial_members(&mut self) {
        let Standing::Bootstrapping { silent, until } = self.standing.clone() else {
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

    /// Another initial member has answered, whatever it says. Its vote for this replica wouldn't count yet.
    pub(crate) fn initial_member_answered(&mut self, from: ReplicaId) {
        if let Standing::Bootstrapping { silent, .. } = &mut self.standing {
            silent.remove(&from);
            if silent.is_empty() {
                self.end_bootstrap();
            }
        }
    }

    pub(crate) fn end_bootstrap(&mut self) {
        if let Standing::Bootstrapping { .. } = self.standing {
            self.standing = Standing::Member;
        }
    }

    /// Tells a replica that asks for votes that its member is bound to another data directory, if that is committed.
    pub(crate) fn tell_if_replaced(&mut self, to: ReplicaId, directory_id: u64) {
        let membership = self.log.membership_at(self.committed);
        let member = membership.member(to);
        if member.is_some_and(|member| !member.may_be(directory_id)) {
            let replaced = Body::Replaced(membership.version);
            self.send_to_directory(to, directory_id, replaced);
        }
    }

    /// By the committed membership of this version, another data directory has this replica's id.
    pub(crate) fn handle_replaced(&mut self, version: u64) {
        if !self.is_bound_here() && self.standing.replaced_in().is_none() {
            self.standing = Standing::Wiped { version };
            self.replaced_in = Some(version);
            self.disk.save_hard_state();
            self.report_replacement();
        }
    }

    /// Reports that another data directory has this replica's id, if that is so.
    pub(crate) fn report_replacement(&mut self) {
        let replaced_in = self.standing.replaced_in();
        self.out.events.extend(replaced_in.map(RaftEvent::Replaced));
    }

    /// Lets this replica take part again, once a committed membership has its id for this data directory.
    pub(crate) fn update_replaced(&mut self) {
        let mut committed = self.log.memberships_up_to(self.committed);
        if self.standing.replaced_in().is_some() && committed.any(|it| self.is_bound_by(it)) {
            self.standing = Standing::Member;
        }
    }

    /// Whether the committed membership has this replica's id for this data directory. A wiped directory has a new id, so
    /// such a membership is newer than the loss. The version is not compared: a forged one could be the highest.
    fn is_bound_here(&self) -> bool {
        self.is_bound_by(self.log.membership_at(self.committed))
    }
}
