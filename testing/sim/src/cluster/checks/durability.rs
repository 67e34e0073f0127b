//! Committed entries survive a power cut of all replicas, and no replica can be elected without them.

use std::collections::BTreeMap;

use little_raft::raw::Position;
use little_raft_core::{Membership, ReplicaId};

use super::Known;
use super::quorum::{has_quorum, is_voter};
use crate::report::{Violation, ensure};

type Replicas = BTreeMap<ReplicaId, Known>;

/// Checks all disks when an entry is committed for the first time. It was committed by one of these memberships.
pub(super) fn check(
    replicas: &Replicas,
    members: &[Membership],
    committed: Position,
) -> Result<(), Violation> {
    // A disk that was lost counts as one that has the entry. No code can prevent such a loss.
    let holds = |replica: &Known| replica.is_lost || replica.durable.look().holds(committed);
    let holds = |id| replicas.get(&id).is_none_or(holds);
    let is_held = members.iter().any(|membership| has_quorum(membership, holds));
    ensure(is_held, "durability", || {
        let holders: Vec<_> = replicas.keys().filter(|id| holds(**id)).collect();
        format!("{committed} counts as committed, but only {holders:?} hold it, in {members:?}")
    })?;
    let mut lacking = replicas.keys().filter(|id| !holds(**id));
    let winner = lacking.find(|id| is_electable(replicas, **id));
    ensure(winner.is_none(), "leader completeness", || {
        format!("{committed} counts as committed, and {winner:?} lacks it and could be elected")
    })
}

/// Whether a majority would vote for this replica, by the logs on the disks (Raft, section 5.4.1).
fn is_electable(replicas: &Replicas, id: ReplicaId) -> bool {
    let log = replicas[&id].durable.look();
    let (members, last) = (log.membership().clone(), log.last());
    drop(log);
    // A membership means the data directories that it names. If it names none, it means the first one of that id.
    let is_meant = |id| {
        let known: Option<&Known> = replicas.get(&id);
        match members.member(id).and_then(|member| member.directory_id) {
            Some(bound_to) => known.is_some_and(|replica| replica.directory_id == bound_to),
            None => known.is_none_or(|replica| !replica.is_successor),
        }
    };
    let grants = |id| {
        let voter: Option<&Known> = replicas.get(&id).filter(|_| is_meant(id));
        voter.is_some_and(|replica| !replica.is_lost && last >= replica.durable.look().last())
    };
    is_voter(&members, id) && is_meant(id) && has_quorum(&members, grants)
}
