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
use crate::raft::Common;
use crate::{MemberId, Membership, ReplicaId};

impl Membership {
    /// Returns whether `id` is eligible to lead: it is a voter in its current or next role, and not
    /// a witness.
    #[doc(hidden)]
    pub fn may_lead(&self, id: MemberId) -> bool {
        self.votes(id) && !self.is_witness(id.replica)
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
        let full = |members: &Membership| -> Vec<MemberId> {
            let voters = members.voting_ids();
            voters.filter(|id| members.may_lead(*id)).collect()
        };
        let count_ready = |full: &[MemberId]| {
            let ready = full
                .iter()
                .filter(|id| self.has_caught_up(common, **id, wanted));
            ready.count()
        };
        let (before, after) = (full(common.log.membership()), full(next));
        let needed = after.len().min(count_ready(&before)).clamp(1, 2);
        after.len() == next.voting_ids().count() || count_ready(&after) >= needed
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
        for (id, peer) in &mut self.progress {
            if members.is_witness(id.replica) {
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
}
