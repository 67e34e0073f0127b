//! Checks that committed entries survive a power failure of all replicas, and that a replica that
//! lacks a committed entry cannot be elected.

use std::collections::BTreeMap;

use littleraft::raw::LogId;
use littleraft_core::{Membership, ReplicaId};

use super::ReplicaModel;
use super::quorum::{has_quorum, is_voter};
use crate::report::{Violation, ensure};

type Replicas = BTreeMap<ReplicaId, ReplicaModel>;

/// Checks all disks when an entry is first committed. `members` lists the memberships under which
/// the entry may have been committed.
pub(super) fn check(
    replicas: &Replicas,
    members: &[Membership],
    committed: LogId,
) -> Result<(), Violation> {
    // A replica whose disk was lost counts as having the entry, because no algorithm can prevent
    // such a loss.
    let holds = |replica: &ReplicaModel| replica.is_lost || replica.durable.look().holds(committed);
    let holds = |id| replicas.get(&id).is_none_or(holds);
    let is_held = members
        .iter()
        .any(|membership| has_quorum(membership, holds));
    ensure(is_held, "durability", || {
        let holders: Vec<_> = replicas.keys().filter(|id| holds(**id)).collect();
        format!("{committed} is committed, but durable only on {holders:?}, in {members:?}")
    })?;
    let mut lacking = replicas.keys().filter(|id| !holds(**id));
    let winner = lacking.find(|id| is_electable(replicas, **id));
    ensure(winner.is_none(), "leader completeness", || {
        format!("{committed} is committed, but {winner:?} lacks it and could be elected")
    })
}

/// Returns whether a majority would vote for this replica, based on the durable logs (Raft §5.4.1).
fn is_electable(replicas: &Replicas, id: ReplicaId) -> bool {
    let log = replicas[&id].durable.look();
    let (members, last) = (log.membership().clone(), log.last());
    drop(log);
    // Several data directories may have used the same replica ID. If the member is bound to a
    // directory, only that directory counts as the member. Otherwise, the first directory that used
    // the ID counts.
    let is_meant = |id| {
        let known: Option<&ReplicaModel> = replicas.get(&id);
        match members.member(id).and_then(|member| member.directory_id) {
            Some(bound_to) => known.is_some_and(|replica| replica.directory_id == bound_to),
            None => known.is_none_or(|replica| !replica.is_successor),
        }
    };
    let grants = |id| {
        let voter: Option<&ReplicaModel> = replicas.get(&id).filter(|_| is_meant(id));
        voter.is_some_and(|replica| !replica.is_lost && last >= replica.durable.look().last())
    };
    is_voter(&members, id) && is_meant(id) && has_quorum(&members, grants)
}
