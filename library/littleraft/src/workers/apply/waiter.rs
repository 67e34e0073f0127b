//! The callers that wait for the outcomes of proposals.

use std::collections::VecDeque;

use crate::error::ProposeError;
use crate::runtime::pending::Responder;
use crate::state_machine::replicated::{Outcome, ProposalResult};
use crate::state_machine::session::Session;

/// A caller that waits for the outcome of a proposal.
pub(crate) enum Waiter<R> {
    /// Waits for a command's response.
    Response(Responder<R, ProposeError>),
    /// Waits for a command's response and its index.
    Applied(Responder<Applied<R>, ProposeError>),
    /// Waits for a new session.
    Session(Responder<Session, ProposeError>),
    /// Has timed out.
    Expired,
}

/// Waiters and the indices of their entries, in ascending order.
pub(crate) type Waiters<R> = VecDeque<(u64, Waiter<R>)>;

impl<R> Waiter<R> {
    /// Completes the request with the outcome of the entry at `index`. No lock may be held during
    /// this call.
    ///
    /// # Panics
    ///
    /// Panics if the outcome is of a different kind, which means that the waiter was matched to the
    /// wrong entry.
    pub(crate) fn complete(self, index: u64, result: ProposalResult<R>) {
        match (self, result) {
            (waiter, Err(error)) => waiter.fail(error),
            (Self::Response(responder), Ok(Outcome::Response(response))) => {
                responder.send(Ok(response))
            }
            (Self::Applied(responder), Ok(Outcome::Response(response))) => {
                responder.send(Ok(Applied { response, index }));
            }
            (Self::Session(responder), Ok(Outcome::Session(id))) => {
                responder.send(Ok(Session::registered(id)))
            }
            (Self::Expired, _) => {}
            (_, Ok(_)) => panic!("waiter and outcome kinds do not match"),
        }
    }

    /// Fails the request. No lock may be held during this call.
    pub(crate) fn fail(self, error: ProposeError) {
        match self {
            Self::Response(responder) => responder.send(Err(error)),
            Self::Applied(responder) => responder.send(Err(error)),
            Self::Session(responder) => responder.send(Err(error)),
            Self::Expired => {}
        }
    }
}

/// The result of an applied command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Applied<R> {
    /// The response of the state machine.
    pub response: R,
    /// The log index of the command. Pass it to `Replica::read_at_least` to read this write on
    /// another replica.
    pub index: u64,
}
