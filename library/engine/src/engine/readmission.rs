//! Rejects requests while this replica is being re-admitted, which takes at least ten election
//! timeouts. Clients can then fail over to another replica without waiting for a timeout.

use littleraft_core::Message;
use littleraft_core::message::Body;

use super::Engine;
use crate::error::{ProposeError, ReadError};
use crate::raw::RawStateMachine;

impl<M: RawStateMachine> Engine<M> {
    /// Detects the start of a re-admission from the core's `outgoing` messages, and its end from
    /// the membership. In between, fails the requests that are waiting for a leader.
    pub(super) fn track_readmission(&mut self, outgoing: &[Box<Message>]) {
        if self.raft.leader().is_none() {
            let mut bodies = outgoing.iter().map(|message| &message.body);
            self.awaits_readmission |= bodies.any(|body| matches!(body, Body::Readmit { .. }));
        } else if self.awaits_readmission && self.is_admitted() {
            self.awaits_readmission = false;
        }
        if self.awaits_readmission {
            let ended = &mut self.outputs.ended;
            self.proposals.fail_unsent(&ProposeError::Repairing, ended);
            self.reads.stop(&ReadError::Repairing, ended);
            self.queries.stop(&ReadError::Repairing, ended);
        }
    }

    fn is_admitted(&self) -> bool {
        let config = self.raft.config();
        let own = self.raft.membership().member(config.id);
        own.is_some_and(|member| {
            member.directory_id == Some(config.directory_id) && !member.promote_when_caught_up
        })
    }
}
