//! Leaders that are cut off while clients stay with them. Their answers must stay correct when another replica leads,
//! and entries that only they have must not disturb it.

use std::fmt::Debug;

use little_raft::raw::RawStateMachine;

use super::world::{Due, World};
use crate::clock::{MICRO, MILLI, SECOND};

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// First the network to the leader is slow. So answers from before the cut arrive after it.
    pub(super) fn strand_leader(&mut self) {
        let Some(id) = self.leader() else {
            return;
        };
        if self.random.chance(300) {
            self.strand_until = self.now + self.random.below(3 * SECOND);
        }
        self.seats.get_mut(&id).expect("it leads").is_far = true;
        let after = self.random.between(5 * MILLI, 50 * MILLI);
        self.at(after, Due::Strand(id));
    }

    /// In half of the cases it has just transferred leadership, because no election is faster.
    pub(super) fn strand(&mut self, id: u64) {
        if self.random.chance(500) {
            self.hand_over(id);
        }
        let after = self.random.below(5 * MILLI);
        self.at(after, Due::CutOff(id));
        // In this time another leader is elected and this one notices it.
        let until = self.now + after + 2 * self.election_nanos();
        self.at(after, Due::ReadOn(id, until));
    }

    /// Sends the next request of the clients that stay with this replica as long as it leads.
    pub(super) fn read_on(&mut self, id: u64, until: u64) {
        if !self.is_rough || self.now > until || !self.says_to_lead(id) {
            return;
        }
        match self.random.chance(600) {
            true => {
                let event = self.clients.read_newest();
                self.give(id, event);
            }
            false => self.ask_for_command(id),
        }
        let after = self.random.between(100 * MICRO, 5 * MILLI);
        self.at(after, Due::ReadOn(id, until));
    }
}
