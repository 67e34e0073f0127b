//! A new replica asks this one to accept it into the group.

use little_raft_core::Member;

use super::Runtime;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{
    Answer, ChangeRequest, EngineInput, JOIN_TIMEOUT, check_expected, may_be_expected,
};

impl<M: RawStateMachine> Runtime<M> {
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
        let newcomer = newcomer.clone();
        let checked = self
            .status
            .when(move |it| check_expected(&it.members, &newcomer));
        match checked.wait_timeout(JOIN_TIMEOUT) {
            Ok(Ok(checked)) => checked,
            _ => Err("this member does not know the group's members yet; try again".into()),
        }
    }
}
