//! Members that have moved: the others reach them at another address than the one that the group has recorded.
//!
//! The network uses a new address as soon as the member answers there. This value decides when the group records it. A member
//! must have been found there for ten election timeouts. So an original that was only restarted keeps its place, though a copy
//! of its data directory runs elsewhere.
//!
//! The leader records where it has found its followers. It can't find itself, so a follower records the leader's address.

use std::collections::BTreeMap;

use little_raft_core::{Change, Membership, Now, Raft, ReplicaId, State};

use crate::identity::meaning;

/// For how many election timeouts a member must be found at another address.
const PROOF: u32 = 10;

/// The members that were found elsewhere.
#[derive(Debug, Default)]
pub struct AddressChanges {
    found: BTreeMap<ReplicaId, Found>,
    /// When the next change may be proposed.
    next: u64,
}

#[derive(Debug)]
struct Found {
    address: String,
    since: u64,
}

impl AddressChanges {
    /// Notes that a replica was reached at this address, or that this replica says so about itself.
    pub fn found(&mut self, now: Now, raft: &Raft, id: ReplicaId, address: String) {
        let members = raft.membership();
        if members.member(id).is_none() && id != raft.config().id {
            return;
        }
        if is_recorded(members, id, &address) {
            self.found.remove(&id);
        } else if self.found.get(&id).is_none_or(|found| found.address != address) {
            let since = now.monotonic;
            self.found.insert(id, Found { address, since });
        }
    }

    /// When [`changes`](Self::changes) may have something to propose; `u64::MAX` for never.
    pub fn deadline(&self, raft: &Raft) -> u64 {
        let members = raft.membership();
        let moved = self.moved(members);
        let proven = moved.map(|(_, found)| found.since.saturating_add(proof(raft)));
        proven.min().map_or(u64::MAX, |at| at.max(self.next))
    }

    /// Returns the changes to propose now.
    pub fn changes(&mut self, now: Now, raft: &Raft) -> Vec<Change> {
        let (members, us) = (raft.membership(), raft.config().id);
        let Some(leader) = raft.leader() else {
            // Nobody could record them.
            self.next = now.monotonic.saturating_add(proof(raft));
            return Vec::new();
        };
        let is_alone = members.members.len() == 1;
        let is_ours = |id: ReplicaId| match raft.state() == State::Leader {
            true => id != us || is_alone,
            false => id == leader,
        };
        let is_proven = |found: &Found| found.since.saturating_add(proof(raft)) <= now.monotonic;
        let moved = self.moved(members);
        let moved = moved.filter(|(id, found)| is_ours(*id) && is_proven(found));
        let moving = self.with_displaced(members, moved.map(|(id, _)| id).collect());
        self.next = now.monotonic.saturating_add(proof(raft));
        let change = |id: &ReplicaId| Change::SetAddress(*id, self.found[id].address.clone());
        moving.iter().map(change).collect()
    }

    /// The members whose recorded address is not where they were found.
    fn moved<'a>(
        &'a self,
        members: &'a Membership,
    ) -> impl Iterator<Item = (ReplicaId, &'a Found)> {
        let found = self.found.iter().map(|(id, found)| (*id, found));
        found.filter(|(id, found)| {
            members.member(*id).is_some() && !is_recorded(members, *id, &found.address)
        })
    }

    /// Adds the members whose recorded addresses the others now have: two that swapped their addresses must be recorded
    /// together. Leaves out who has the address of a member that was found nowhere else.
    fn with_displaced(&self, members: &Membership, mut moving: Vec<ReplicaId>) -> Vec<ReplicaId> {
        let has_moved = |id: ReplicaId| self.moved(members).any(|(other, _)| other == id);
        let mut at = 0;
        while let Some(id) = moving.get(at).copied() {
            at += 1;
            let displaced = self.displaced(members, id);
            moving.extend(displaced.filter(|other| has_moved(*other) && !moving.contains(other)));
        }
        loop {
            let is_free = |id: &ReplicaId| {
                let displaced = self.displaced(members, *id);
                displaced.is_none_or(|other| moving.contains(&other))
            };
            let free: Vec<ReplicaId> = moving.iter().copied().filter(is_free).collect();
            if free.len() == moving.len() {
                return free;
            }
            moving = free;
        }
    }

    /// The other member whose recorded address is where `id` was found.
    fn displaced(&self, members: &Membership, id: ReplicaId) -> Option<ReplicaId> {
        let address = &self.found[&id].address;
        let mut others = members.members.iter().filter(|member| member.id != id);
        let other = others.find(|other| is_recorded(members, other.id, address));
        other.map(|other| other.id)
    }
}

fn is_recorded(members: &Membership, id: ReplicaId, address: &str) -> bool {
    let member = members.member(id);
    member.is_some_and(|member| meaning(&member.address) == meaning(address))
}

fn proof(raft: &Raft) -> u64 {
    (PROOF * raft.config().timing.election).as_nanos() as u64
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::EngineInput;
    use crate::tests::{START, engine, heartbeat};

    const ELECTION: Duration = Duration::from_secs(1);
    const LEADER: ReplicaId = ReplicaId(2);

    /// Returns what a follower has to propose so many election timeouts after it has found replicas at these addresses.
    fn proposed(found: &[(u64, u64, &str)], at: u64) -> Vec<Change> {
        let mut follower = engine(ELECTION);
        follower.step(START, EngineInput::message(heartbeat().into()));
        let after = |count: u64| Now {
            monotonic: START.monotonic + count * ELECTION.as_nanos() as u64,
            ..START
        };
        let mut moves = AddressChanges::default();
        for (when, id, address) in found {
            let id = ReplicaId(*id);
            moves.found(after(*when), follower.raft(), id, (*address).into());
        }
        moves.changes(after(at), follower.raft())
    }

    #[test]
    fn a_follower_records_the_leaders_address_and_no_others() {
        let found = [(0, 2, "new:1"), (0, 3, "new:2")];
        let change = Change::SetAddress(LEADER, "new:1".into());
        assert_eq!(proposed(&found, 10), [change]);
        assert_eq!(proposed(&found, 9), []);
    }

    /// A copy of a data directory runs at another address while the original restarts. Fails if the first contact counts.
    #[test]
    fn an_original_that_comes_back_in_time_keeps_its_place() {
        let back = [(0, 2, "copy:1"), (9, 2, "")];
        assert_eq!(proposed(&back, 30), []);
        let again = [(0, 2, "copy:1"), (9, 2, ""), (10, 2, "copy:1")];
        assert_eq!(proposed(&again, 19), []);
    }
}
