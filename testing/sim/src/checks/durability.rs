//! Checks that committed entries survive a power failure of all replicas, and that a replica that
//! lacks a committed entry cannot be elected.

use littleraft::raw::LogId;
use littleraft_core::{MemberId, Membership};

use super::quorum::{has_quorum, is_voter};
use super::{Checks, ReplicaModel};
use crate::report::{Violation, ensure};

impl Checks {
    /// Checks all disks when an entry is first committed. `members` lists the memberships under
    /// which the entry may have been committed.
    pub(super) fn check_durable(
        &self,
        members: &[Membership],
        committed: LogId,
    ) -> Result<(), Violation> {
        let holds = |id| self.has_stored(id, committed);
        let is_durable = members.iter().any(|membership| has_quorum(membership, holds));
        ensure(is_durable, "durability", || {
            let ids = self.replicas.values().map(|replica| replica.id);
            let holders: Vec<_> = ids.filter(|id| holds(*id)).collect();
            format!("{committed} is committed, but durable only on {holders:?}, in {members:?}")
        })?;
        let mut lacking = self.replicas.values().filter(|replica| !holds(replica.id));
        let winner = lacking.find(|replica| self.is_electable(replica));
        let winner = winner.map(|replica| replica.id);
        ensure(winner.is_none(), "leader completeness", || {
            format!("{committed} is committed, but {winner:?} lacks it and could be elected")
        })
    }

    /// Returns whether a data directory has this entry, or may have had it when it was lost. No
    /// algorithm can prevent such a loss.
    pub(super) fn has_stored(&self, id: MemberId, position: LogId) -> bool {
        match self.model(id) {
            Some(replica) => replica.is_lost || replica.durable.log().holds(position),
            None => self.former.get(&id).is_some_and(|log| log.holds(position)),
        }
    }

    /// Returns whether a majority would vote for this replica, based on the durable logs (Raft
    /// §5.4.1).
    fn is_electable(&self, candidate: &ReplicaModel) -> bool {
        let log = candidate.durable.log();
        let members = log.membership().clone();
        let last = log.last();
        drop(log);
        let grants = |id| {
            let voter = self.model(id);
            voter.is_some_and(|replica| !replica.is_lost && last >= replica.durable.log().last())
        };
        is_voter(&members, candidate.id) && has_quorum(&members, grants)
    }
}
