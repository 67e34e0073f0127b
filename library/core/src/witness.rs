//! Witnesses: voters without a state machine.
//!
//! A witness keeps committed entries until they are durable on enough full replicas that every
//! majority includes at least one of those replicas. The witness then discards the entries without
//! taking a snapshot, so it stores little more than its vote and the most recent entries.
//!
//! A witness is elected only if no other replica has an equally up-to-date log. Once elected, the
//! witness brings the other replicas up to date and transfers leadership to a full replica (see
//! `transfer.rs`).

use alloc::vec::Vec;

use crate::leader::Leader;
use crate::message::Body;
use crate::raft::Common;
use crate::{Membership, RaftEvent, ReplicaId};

impl Membership {
    /// Returns whether `id` is eligible to lead: it is a voter in its current or next role, and not
    /// a witness.
    #[doc(hidden)]
    pub fn may_lead(&self, id: ReplicaId) -> bool {
        self.is_voter(id) && !self.is_witness(id)
    }

    /// Returns whether `id` is a witness.
    pub fn is_witness(&self, id: ReplicaId) -> bool {
        self.member(id).is_some_and(|member| member.witness)
    }
}

impl Leader {
    /// Returns whether enough full replicas would have all entries after a membership change. The
    /// check matters only if there are voting witnesses, because a witness may have discarded
    /// entries that other replicas lack.
    ///
    /// Normally, two full replicas must have all entries. One is sufficient if the new membership
    /// has only one full replica, or if fewer than two full replicas had all entries before the
    /// change. The second exception allows a failed replica to be removed.
    pub(crate) fn has_possible_successor(
        &self,
        common: &Common,
        next: &Membership,
        caught_up: u64,
    ) -> bool {
        let dropped = self.progress.values().map(|peer| peer.compact_to).max();
        let wanted = caught_up.max(dropped.unwrap_or(0));
        let full = |members: &Membership| -> Vec<ReplicaId> {
            let voters = members.voters();
            voters.filter(|id| members.may_lead(*id)).collect()
        };
        let count_ready = |full: &[ReplicaId]| {
            let ready = full
                .iter()
                .filter(|id| self.has_caught_up(common, **id, wanted));
            ready.count()
        };
        let (before, after) = (full(common.log.membership()), full(next));
        let needed = after.len().min(count_ready(&before)).clamp(1, 2);
        after.len() == next.voters().count() || count_ready(&after) >= needed
    }

    /// Computes the index up to which each witness may discard its entries. The index is sent with
    /// the next AppendEntries request.
    ///
    /// The index does not depend on the witness's acknowledgments, because a witness with a full
    /// disk cannot persist a new term and therefore cannot acknowledge any entries to a new leader.
    pub(crate) fn compact_witnesses(&mut self, common: &Common) {
        let members = common.log.membership();
        let durable = self.member_value(common, common.log.durable(), |peer| peer.match_index);
        let kept_by_others = members.reached_by_enough_full_replicas(durable);
        let droppable = kept_by_others.min(common.committed);
        for witness in members.members.iter().filter(|member| member.witness) {
            if let Some(peer) = self.progress.get_mut(&witness.id) {
                peer.compact_to = droppable;
            }
        }
    }
}

impl Common {
    /// Marks all committed, durable entries as applied, because a witness has no state machine.
    pub(crate) fn skip_apply(&mut self) {
        self.log.applied = self.committed.min(self.log.durable());
    }

    /// On a witness, drops the entries up to `index` that are committed and locally durable.
    pub(crate) fn compact_if_witness(&mut self, index: u64) {
        if self.config.witness && index > self.log.base().index {
            self.skip_apply();
            self.compact(index.min(self.log.applied));
        }
    }

    /// Releases the entries that witnesses retain only for `lost`, a member that has requested
    /// re-admission.
    ///
    /// Witnesses normally drop these entries after the member's demotion. A witness with a full
    /// disk can persist neither the demotion nor a vote, so the cluster may have no leader, and any
    /// full voter must be able to release the entries that it has stored itself.
    pub(crate) fn release_witness_entries(&mut self, lost: ReplicaId) {
        let (own, members) = (self.config.id, self.log.membership());
        let stored = self.committed.min(self.log.durable());
        let value = |id| if id == own || id == lost { stored } else { 0 };
        let index = members.reached_by_enough_full_replicas(value);
        if index == 0 || !members.may_lead(own) {
            return;
        }
        let witnesses = members.members.iter().filter(|member| member.witness);
        for witness in Vec::from_iter(witnesses.map(|member| member.id)) {
            self.send(witness, Body::ReleaseEntries(index));
        }
    }

    /// Drops released entries only if the disk is full, because they are a second copy.
    pub(crate) fn handle_release_entries(&mut self, index: u64) {
        if !self.has_disk_space {
            self.compact_if_witness(index);
        }
    }

    /// Emits an event if the membership and the local configuration disagree on whether this
    /// replica is a witness. With such a mismatch, the cluster would rely on entries or state that
    /// the replica does not keep.
    ///
    /// The check applies only if the member is bound to this data directory, because the membership
    /// may otherwise describe an earlier replica with the same id.
    pub(crate) fn check_witness(&mut self, membership: &Membership) {
        let own = membership.member(self.config.id);
        if own.is_some_and(|member| {
            member.witness != self.config.witness
                && member.directory_id == Some(self.config.directory_id)
        }) {
            self.out.events.push(RaftEvent::WitnessMismatch);
        }
    }

    /// Checks the witness setting of a member that is not bound to a data directory yet, so that a
    /// misconfigured new replica stops before it is promoted. The check runs only once the log has
    /// reached the leader's commit index, because the log then includes the removal of any earlier
    /// replica with this id.
    pub(crate) fn check_unbound_witness(&mut self, leader_committed: u64) {
        let own = self.log.membership().member(self.config.id);
        let differs = own.is_some_and(|member| {
            member.witness != self.config.witness && member.directory_id.is_none()
        });
        if differs && self.follower.verified >= leader_committed {
            self.out.events.push(RaftEvent::WitnessMismatch);
        }
    }
}
