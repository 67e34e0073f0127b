//! Updates the membership when a member is reachable at an address other than its recorded address.
//!
//! A new address is used as soon as the member responds there, but the change is only
//! recorded after ten election timeouts. Without this delay, a process started from a copy of a
//! member's data directory could replace that member while the member restarts.
//!
//! The leader records the addresses of its followers. A follower records the leader's address,
//! because the leader cannot determine the address at which its peers reach it.

use std::collections::BTreeMap;

use littleraft_core::{Change, Membership, Now, Raft, ReplicaId, State};

use crate::identity::canonical_address;

/// The number of election timeouts after which a new address is recorded.
const SETTLE_TIMEOUTS: u32 = 10;

/// Tracks members that were reached at an unrecorded address.
#[derive(Debug, Default)]
pub struct AddressChanges {
    found: BTreeMap<ReplicaId, Found>,
    /// The earliest time for the next proposal.
    next: u64,
}

#[derive(Debug)]
struct Found {
    address: String,
    since: u64,
}

impl AddressChanges {
    /// Records that replica `id`, which may be this replica, is reachable at `address`.
    pub fn found(&mut self, now: Now, raft: &Raft, id: ReplicaId, address: String) {
        let members = raft.membership();
        if members.member(id).is_none() && id != raft.config().id {
            return;
        }
        if is_recorded(members, id, &address) {
            self.found.remove(&id);
        } else if self
            .found
            .get(&id)
            .is_none_or(|found| found.address != address)
        {
            let since = now.monotonic;
            self.found.insert(id, Found { address, since });
        }
    }

    /// Returns when [`changes`](Self::changes) should next be called, or `None` if no address has
    /// changed.
    pub fn deadline(&self, raft: &Raft) -> Option<u64> {
        let members = raft.membership();
        let moved = self.moved(members);
        let proven = moved.map(|(_, found)| found.since.saturating_add(proof(raft)));
        proven.min().map(|at| at.max(self.next))
    }

    /// Returns the changes to propose now.
    pub fn changes(&mut self, now: Now, raft: &Raft) -> Vec<Change> {
        let (members, us) = (raft.membership(), raft.config().id);
        let Some(leader) = raft.leader() else {
            // Without a leader, no change can be committed.
            self.next = now.monotonic.saturating_add(proof(raft));
            return Vec::new();
        };
        let is_alone = members.members.len() == 1;
        let is_ours = |id: ReplicaId| {
            if raft.state() == State::Leader {
                id != us || is_alone
            } else {
                id == leader
            }
        };
        let is_proven = |found: &Found| found.since.saturating_add(proof(raft)) <= now.monotonic;
        let moved = self.moved(members);
        let moved = moved.filter(|(id, found)| is_ours(*id) && is_proven(found));
        let moving = self.with_displaced(members, moved.map(|(id, _)| id).collect());
        self.next = now.monotonic.saturating_add(proof(raft));
        let change = |id: &ReplicaId| Change::SetAddress(*id, self.found[id].address.clone());
        moving.iter().map(change).collect()
    }

    /// Returns the members that were reached at an address other than the recorded one.
    fn moved<'a>(
        &'a self,
        members: &'a Membership,
    ) -> impl Iterator<Item = (ReplicaId, &'a Found)> {
        let found = self.found.iter().map(|(id, found)| (*id, found));
        found.filter(|(id, found)| {
            members.member(*id).is_some() && !is_recorded(members, *id, &found.address)
        })
    }

    /// Adds to `moving` every member whose recorded address is now used by a member in `moving`,
    /// because members that swap addresses must be updated together. Omits a member if its new
    /// address still belongs to a member that has not moved.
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

    /// Returns the other member, if any, whose recorded address equals the new address of `id`.
    fn displaced(&self, members: &Membership, id: ReplicaId) -> Option<ReplicaId> {
        let address = &self.found[&id].address;
        let mut others = members.members.iter().filter(|member| member.id != id);
        let other = others.find(|other| is_recorded(members, other.id, address));
        other.map(|other| other.id)
    }
}

fn is_recorded(members: &Membership, id: ReplicaId, address: &str) -> bool {
    let member = members.member(id);
    member.is_some_and(|member| canonical_address(&member.address) == canonical_address(address))
}

fn proof(raft: &Raft) -> u64 {
    (SETTLE_TIMEOUTS * raft.election_timeout()).as_nanos() as u64
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::EngineInput;
    use crate::tests::{START, engine, heartbeat};

    const ELECTION: Duration = Duration::from_secs(1);
    const LEADER: ReplicaId = ReplicaId(2);

    /// Returns the changes that a follower proposes after `at` election timeouts. Each item of
    /// `found` is a time, a replica id and an address.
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
    fn follower_records_only_the_leaders_address() {
        let found = [(0, 2, "new:1"), (0, 3, "new:2")];
        let change = Change::SetAddress(LEADER, "new:1".into());
        assert_eq!(proposed(&found, 10), [change]);
        assert_eq!(proposed(&found, 9), []);
    }

    /// While a member restarts, a process that was started from a copy of its data directory runs
    /// at another address. The first contact with that process must not count toward the delay
    /// before a new address is recorded.
    #[test]
    fn original_that_returns_in_time_keeps_its_address() {
        let back = [(0, 2, "copy:1"), (9, 2, "")];
        assert_eq!(proposed(&back, 30), []);
        let again = [(0, 2, "copy:1"), (9, 2, ""), (10, 2, "copy:1")];
        assert_eq!(proposed(&again, 19), []);
    }
}
