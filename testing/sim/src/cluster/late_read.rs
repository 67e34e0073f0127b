//! A leader loses its place while it reads entries that are not committed. Others replace them, and it leads again before the
//! read ends. Then it must not send what it has read.

use std::fmt::Debug;

use little_raft::engine::Answer;
use little_raft::engine::{EngineInput, TransferRequest};
use little_raft::{ReplicaId, StateMachine};

use super::fault::Fault;
use super::world::{Due, World};

impl<M: StateMachine<Response: Debug>> World<'_, M> {
    /// Cuts the leader off for some time, and the follower that wants the entries for longer.
    pub(super) fn delay_read(&mut self, leader: u64, follower: u64) {
        let are_cut = [leader, follower]
            .iter()
            .any(|id| self.cut.contains(&(*id, *id)));
        if !self.is_rough || !self.faults.allows(Fault::LateRead) || are_cut {
            return;
        }
        self.reach(Fault::LateRead.name());
        self.say(format!(
            "{leader} loses its place while it reads for {follower}"
        ));
        let seat = self.seats.get_mut(&leader).expect("it leads");
        if let Some(running) = &mut seat.running {
            running.delay_read(ReplicaId(follower));
        }
        let timeout = self.election_nanos();
        for (id, timeouts) in [(leader, 3), (follower, 9)] {
            self.break_down(id, Fault::Isolated);
            self.at(timeouts * timeout, Due::Repair(id));
        }
        for timeouts in 4..9 {
            self.at(timeouts * timeout, Due::LeadAgain(leader));
        }
    }

    /// Asks the leader to transfer leadership to this replica.
    pub(super) fn lead_again(&mut self, id: u64) {
        let Some(leader) = self
            .leader()
            .filter(|leader| *leader != id && self.is_rough)
        else {
            return;
        };
        let (answer, pending) = Answer::new();
        self.handovers.push((leader, pending));
        let to = Some(ReplicaId(id));
        self.give(
            leader,
            EngineInput::TransferLeadership(TransferRequest { to, answer }),
        );
    }
}
