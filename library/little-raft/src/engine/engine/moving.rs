//! The addresses of members that have moved.

use little_raft_core::Now;

use super::Engine;
use crate::engine::waiting::changes::ChangeRequest;
use crate::pending::Answer;
use crate::state_machine::StateMachine;

impl<M: StateMachine> Engine<M> {
    /// Proposes the new addresses of members that have moved. If that fails, it is tried again later.
    pub(super) fn record_moves(&mut self, now: Now) {
        let changes = self.moves.changes(now, &self.raft);
        if changes.is_empty() {
            return;
        }
        let (answer, _nobody_waits) = Answer::new();
        let request = ChangeRequest {
            changes,
            // Several followers may propose the leader's address.
            expecting: Some(self.raft.membership().version),
            within: self.config.timeout,
            awaits_voters: false,
            answer,
        };
        self.changes.add(now, request);
    }
}
