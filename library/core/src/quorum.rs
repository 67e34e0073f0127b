//! Quorums. Commits, elections, reads and the contact with followers are all decided by the same function.

use alloc::vec::Vec;

use crate::{Member, Membership, ReplicaId, Role};

impl Membership {
    /// Returns the largest value that a quorum has reached, where `value` gives the value of each voter.
    ///
    /// A quorum is a majority of the voters. During a joint change it is a majority of both the old and the new voters
    /// (rule 5; Raft, section 6). Without voters the result is zero.
    pub fn reached_by_quorum(&self, value: impl Fn(ReplicaId) -> u64) -> u64 {
        let majority = |count: usize, _| count / 2 + 1;
        self.reached_by(majority, |_| true, value)
    }

    /// Returns the largest value that enough full replicas (voters that are no witnesses) have reached: so many that each
    /// majority has one of them, or all if there are fewer. During a joint change this holds among both the old and the new
    /// voters.
    pub(crate) fn reached_by_enough_full_replicas(&self, value: impl Fn(ReplicaId) -> u64) -> u64 {
        let enough = |full: usize, voters: usize| voters.div_ceil(2).min(full).max(1);
        self.reached_by(enough, |member| !member.witness, value)
    }

    /// Whether `holds` is true for a quorum.
    pub fn has_quorum(&self, holds: impl Fn(ReplicaId) -> bool) -> bool {
        self.reached_by_quorum(|id| u64::from(holds(id))) == 1
    }

    /// `needed` says how many of the counted voters must have reached the value, from their number and that of all voters.
    fn reached_by(
        &self,
        needed: impl Fn(usize, usize) -> usize,
        counts: impl Fn(&Member) -> bool,
        value: impl Fn(ReplicaId) -> u64,
    ) -> u64 {
        let reached = |role: fn(&Member) -> Option<Role>| {
            let votes = |member: &&Member| role(member) == Some(Role::Voter);
            let voters = self.members.iter().filter(votes);
            let counted = voters.clone().filter(|member| counts(member));
            let mut values: Vec<u64> = counted.map(|member| value(member.id)).collect();
            values.sort_unstable_by(|a, b| b.cmp(a));
            let needed = needed(values.len(), voters.count());
            values.get(needed - 1).copied().unwrap_or(0)
        };
        let old = reached(|member| member.role);
        let new = reached(|member| member.next_role);
        old.min(new)
    }
}

#[cfg(test)]
#[path = "tests/quorum.rs"]
mod tests;
