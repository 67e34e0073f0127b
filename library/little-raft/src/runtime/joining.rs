//! A new replica asks this one to accept it into the group.

use std::time::Instant;

use little_raft_core::Member;

use super::Runtime;
use crate::engine::{
    Answer, ChangeRequest, EngineInput, JOIN_TIMEOUT, check_expected, may_be_expected,
};
use crate::state_machine::StateMachine;

impl<M: StateMachine> Runtime<M> {
    /// Accepts a new replica. Blocks until it is a member. The error is for its operator.
    pub(super) fn accept(&self, newcomer: &Member) -> Result<(), String> {
        let (answer, pending) = Answer::new();
        let request = ChangeRequest::to_join(newcomer, answer);
        self.input(EngineInput::ChangeMembers(Box::new(request)));
        match pending.wait() {
            Ok(_) => Ok(()),
            Err(error) if may_be_expected(&error) => self.await_expected(newcomer),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The leader knows the member. This replica may learn of it only now.
    fn await_expected(&self, newcomer: &Member) -> Result<(), String> {
        let end = Instant::now() + JOIN_TIMEOUT;
        let mut watch = self.status.watch();
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let Ok(Ok(status)) = watch.next().wait_timeout(left) else {
                return Err("this member does not know the group's members yet; try again".into());
            };
            if let Some(checked) = check_expected(&status.members, newcomer) {
                return checked;
            }
        }
    }
}
