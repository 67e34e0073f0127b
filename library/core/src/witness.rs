//! Witnesses: voters without a state machine.
//!
//! A witness keeps committed entries until enough full replicas have them durably: each majority must have one of these. Its log
//! then begins after them, without a snapshot. So a witness needs little more than its vote and the newest entries.
//!
//! A witness is elected only if it alone has the newest log. Then it brings the others up to date, and hands over to a full
//! replica (`transfer.rs`).

use alloc::vec::Vec;

use crate::leader::Leader;
use crate::raft::Common;
use crate::{Membership, RaftEvent, ReplicaId};

impl Membership {
    /// Whether `id` can serve as a leader: it votes, by its current or next role, and is no witness.
    pub fn may_lead(&self, id: ReplicaId) -> bool {
        self.is_voter(id) && !self.is_witness(id)
    }

    /// Whether `id` is a witness.
    pub fn is_witness(&self, id: ReplicaId) -> bool {
        self.member(id).is_some_and(|member| member.witness)
    }
}

impl Leader {
    /// Whether enough full replicas have all entries after a change, if witnesses vote. Witnesses may have dropped what the
    /// others lack.
    ///
    /// After the change, two full voters must have all entries, or one if it is the only full voter. But if fewer than two
    /// have them before the change, one is enough: a dead replica must still be removable.
    pub(crate) fn has_possible_successor(&self, common: &Common, next: &Membership) -> bool {
        let dropped = self.progress.values().map(|peer| peer.compact_to).max();
        let wanted = self.last_at_heartbeat.max(dropped.unwrap_or(0));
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

    /// Decides up to which index each witness may drop its entries. The next AppendEntries tells it.
    ///
    /// The index doesn't depend on what the witness has acknowledged. A witness with a full disk can't store a new term, so it
    /// acknowledges nothing to a new leader.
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
    /// A witness has nothing to apply. It counts all entries as applied that are committed and durable.
    pub(crate) fn skip_apply(&mut self) {
        self.log.applied = self.committed.min(self.log.durable());
    }

    /// Drops the entries up to `index`, if this replica is a witness. It drops only those that are committed and durable here.
    pub(crate) fn compact_if_witness(&mut self, index: u64) {
        if self.config.witness && index > self.log.base().index {
            self.skip_apply();
            self.compact(index.min(self.log.applied));
        }
    }

    /// Reports if the membership and the configuration disagree about whether this replica is a witness. The group
    /// would rely on entries or a state that the replica doesn't keep.
    ///
    /// Only a member with this data directory counts. Any other may be a former replica with the same id.
    pub(crate) fn check_witness(&mut self, membership: &Membership) {
        let own = membership.member(self.config.id);
        if own.is_some_and(|member| {
            member.witness != self.config.witness
                && member.directory_id == Some(self.config.directory_id)
        }) {
            self.out.events.push(RaftEvent::WitnessMismatch);
        }
    }

    /// Does the same for a member without a data directory, once the log has all that the leader has committed. A former replica
    /// with this id was removed before that. So a new replica stops before it is promoted.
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
