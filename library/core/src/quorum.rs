//! Quorum calculation. Commits, elections, reads and check-quorum all use the same function.

use alloc::vec::Vec;

use crate::{Member, MemberId, Membership, ReplicaId, Role};

impl Membership {
    /// Returns the highest value that a quorum has reached, where `value` returns the value of each
    /// voter.
    ///
    /// A quorum is a majority of the voters. In a joint configuration, it is a majority of both the
    /// old and the new voters (Raft §6). Returns the default value if there are no voters.
    pub fn reached_by_quorum<T: Copy + Default + Ord>(&self, value: impl Fn(MemberId) -> T) -> T {
        let majority = |count: usize, _| count / 2 + 1;
        self.reached_by(majority, |_| true, value)
    }

    /// Returns the highest value reached by a set of full replicas that is large enough to overlap
    /// every majority. If the cluster has too few full replicas to form such a set, returns the
    /// highest value that all full replicas have reached. In a joint configuration, the condition
    /// must hold for both the old and the new voters.
    pub(crate) fn reached_by_enough_full_replicas<T: Copy + Default + Ord>(
        &self,
        value: impl Fn(MemberId) -> T,
    ) -> T {
        let enough = |full: usize, voters: usize| voters.div_ceil(2).min(full).max(1);
        self.reached_by(enough, |member| !member.witness, value)
    }

    /// Returns whether `holds` is true for a quorum.
    pub fn has_quorum(&self, holds: impl Fn(ReplicaId) -> bool) -> bool {
        self.reached_by_quorum(|id| holds(id.replica))
    }

    /// Returns whether `holds` is true for the data directories of a quorum.
    pub fn has_quorum_of(&self, holds: impl Fn(MemberId) -> bool) -> bool {
        self.reached_by_quorum(holds)
    }

    /// Returns the highest value that enough voters have reached. `counts` selects the voters to
    /// consider, and `needed` computes the threshold from the number of selected voters and the
    /// total number of voters.
    fn reached_by<T: Copy + Default + Ord>(
        &self,
        needed: impl Fn(usize, usize) -> usize,
        counts: impl Fn(&Member) -> bool,
        value: impl Fn(MemberId) -> T,
    ) -> T {
        let reached = |role: fn(&Member) -> Option<Role>, id: fn(&Member) -> MemberId| {
            let votes = |member: &&Member| role(member) == Some(Role::Voter);
            let voters = self.members.iter().filter(votes);
            let counted = voters.clone().filter(|member| counts(member));
            let mut values: Vec<T> = counted.map(|member| value(id(member))).collect();
            values.sort_unstable_by(|a, b| b.cmp(a));
            let needed = needed(values.len(), voters.count());
            values.get(needed - 1).copied().unwrap_or_default()
        };
        let old = reached(|member| member.role, Member::member_id);
        let new = reached(|member| member.next_role, Member::next_member_id);
        old.min(new)
    }
}
