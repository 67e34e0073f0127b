//! How a request from outside of the group can fail.

use std::sync::Arc;

use thiserror::Error;

use crate::pending::Abandoned;

/// Why a `Client` could not do what was asked. The texts say what the replicas said.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No replica could do it in time. It was not done. Try again once a majority is up.
    #[error("no replica could do it in time; {0}")]
    Unavailable(String),
    /// The group refuses it, and would again. It was not done.
    #[error("{0}")]
    Refused(String),
    /// It may have been done, or may yet be: look at the state before you try again.
    #[error("it may have been done, or may yet be; {0}")]
    Unknown(String),
    /// The client's queue is full. The request was not sent.
    #[error("the client has too many pending requests; this one was not sent")]
    Busy,
    /// The command cannot be encoded, or its encoding cannot be decoded again. It was not sent.
    #[error("the command does not survive encoding and decoding: {0}; nothing was proposed")]
    InvalidCommand(Arc<str>),
}

impl Abandoned for ClientError {
    fn abandoned() -> Self {
        Self::Unknown("the client's thread panicked".into())
    }
}
