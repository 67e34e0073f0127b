//! The outcomes of proposals, and the users who wait for them.

use std::fmt;

use crate::error::ProposeError;
use crate::pending::{Answer, Wait};
use crate::proposal::Committed;
use crate::session::Session;

/// The outcome of an applied entry.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome<R> {
    /// A command's response.
    Response(R),
    /// A session was registered under this name.
    Session(u64),
}

/// How a proposal ended.
pub type Ended<R> = Result<Outcome<R>, ProposeError>;

/// A user who waits for an outcome.
pub enum Waiter<R> {
    /// For a command's response.
    Response(Answer<R, ProposeError>),
    /// For a command's response and its index.
    Committed(Answer<Committed<R>, ProposeError>),
    /// For a session.
    Session(Answer<Session, ProposeError>),
}

impl<R> Waiter<R> {
    /// Ends the wait with the outcome of the entry at `index`. Call it with no lock held.
    ///
    /// # Panics
    /// If it waits for something else: then it stood at the position of another's entry.
    pub fn end(self, index: u64, ended: Ended<R>) {
        match (self, ended) {
            (waiter, Err(error)) => waiter.fail(error),
            (Self::Response(answer), Ok(Outcome::Response(response))) => answer.send(Ok(response)),
            (Self::Committed(answer), Ok(Outcome::Response(response))) => {
                answer.send(Ok(Committed { response, index }));
            }
            (Self::Session(answer), Ok(Outcome::Session(id))) => answer.send(Ok(Session::new(id))),
            (_, Ok(_)) => panic!("waiter and outcome kinds do not match"),
        }
    }

    /// Ends the wait with an error. Call it with no lock held.
    pub fn fail(self, error: ProposeError) {
        match self {
            Self::Response(answer) => answer.send(Err(error)),
            Self::Committed(answer) => answer.send(Err(error)),
            Self::Session(answer) => answer.send(Err(error)),
        }
    }
}

impl<R> fmt::Debug for Waiter<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Waiter")
    }
}

impl<R: Send + 'static> Waiter<R> {
    /// The wait, whatever it is for.
    pub(crate) fn wait(&self) -> &dyn Wait<ProposeError> {
        match self {
            Self::Response(answer) => answer,
            Self::Committed(answer) => answer,
            Self::Session(answer) => answer,
        }
    }
}
