//! Scenario: a leader is partitioned while its clients keep sending requests. The old leader's
//! responses must remain correct after a new leader is elected, and its unreplicated entries must
//! not disrupt the new leader.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;

use super::world::{SimEvent, World};
use crate::clock::{MICRO, MILLI, SECOND};

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Delays messages to the leader, and schedules a partition that isolates the leader. As a
    /// result, replies that were sent just before the partition starts reach the leader during the
    /// partition.
    pub(super) fn strand_leader(&mut self) {
        let Some(id) = self.leader() else {
            return;
        };
        if self.random.chance(300) {
            self.faults.strand_until = self.now + self.random.below(3 * SECOND);
        }
        self.hosts.get_mut(&id).expect("leader should exist").is_far = true;
        let after = self.random.between(5 * MILLI, 50 * MILLI);
        self.at(after, SimEvent::Strand(id));
    }

    /// Partitions the leader. In half of the cases, the leader first starts a leadership transfer,
    /// which is the fastest way to elect a successor.
    pub(super) fn strand(&mut self, id: u64) {
        if self.random.chance(500) {
            self.transfer_leadership(id);
        }
        let after = self.random.below(5 * MILLI);
        self.at(after, SimEvent::CutOff(id));
        // Allow enough time for a new leader to be elected and for the old leader to step down.
        let until = self.now + after + 2 * self.election_nanos();
        self.at(after, SimEvent::ReadOn { id, until });
    }

    /// Sends the next request to this replica, as long as it considers itself the leader.
    pub(super) fn read_on(&mut self, id: u64, until: u64) {
        if !self.faults.are_active || self.now > until || !self.claims_leadership(id) {
            return;
        }
        if self.random.chance(600) {
            self.request_read(id);
        } else {
            self.request_command(id)
        }
        let after = self.random.between(100 * MICRO, 5 * MILLI);
        self.at(after, SimEvent::ReadOn { id, until });
    }
}
