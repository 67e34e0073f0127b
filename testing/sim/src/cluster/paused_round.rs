//! Scenario: a leader is paused during a read confirmation round. When it resumes, it receives both
//! the delayed replies and new read requests. The delayed replies must not confirm the new reads,
//! because another leader may have been elected during the pause.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;
use littleraft::transport::Message;
use littleraft_core::message::Body;

use super::fault::Fault;
use super::world::{SimEvent, World};

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Occasionally pauses this replica if `sends` starts a read confirmation round.
    pub(super) fn pause_in_round(&mut self, id: u64, sends: &[Message]) {
        let rounds = sends.iter().filter_map(|message| match &message.body {
            Body::Heartbeat(heartbeat) => Some(heartbeat.stamp.round),
            _ => None,
        });
        let round = rounds.max().unwrap_or(0);
        let host = self.hosts.get_mut(&id).expect("replica should be running");
        let begins = round > host.read_round;
        host.read_round = host.read_round.max(round);
        let matches_directory = self.faults.may_inject(Fault::Pause);
        if !begins || !matches_directory || !self.random.chance(10) {
            return;
        }
        self.log_event(format!("{id} is paused during a read confirmation round"));
        self.stall(id).is_paused = true;
        let timeout = self.election_nanos();
        let end = self.random.between(3, 6) * timeout;
        self.at(end, SimEvent::Repair(id));
        self.at(
            end - timeout,
            SimEvent::ReadOn {
                id,
                until: self.now + end,
            },
        );
        self.at(end - 1, SimEvent::EndOfPause(id));
    }

    /// Records a coverage point if another leader committed entries during the pause.
    pub(super) fn end_of_pause(&mut self, id: u64) {
        if self.stall(id).is_paused && self.is_replaced(id) {
            self.reach("leader deposed during read confirmation");
        }
    }
}
