//! The error type for clients outside the cluster.

use std::sync::Arc;

use thiserror::Error;

use crate::pending::Abandoned;

/// An error returned by a `Client`. The messages include the errors that the replicas reported.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No replica could serve the request before the timeout. The request had no effect; retry when
    /// a majority is up.
    #[error("no replica could serve the request in time; {0}")]
    Unavailable(String),
    /// The cluster rejected the request, and would also reject a retry. The request had no effect.
    #[error("{0}")]
    Rejected(String),
    /// The request may have taken effect, or may take effect later. Check the state before you
    /// retry.
    #[error("the request may or may not take effect; {0}")]
    Unknown(String),
    /// The client's queue is full. The request was not sent.
    #[error("the client has too many pending requests; this one was not sent")]
    Busy,
    /// The command cannot be encoded, or the encoded command cannot be decoded. The request was not
    /// sent.
    #[error("the command could not be encoded and decoded: {0}; nothing was proposed")]
    InvalidCommand(Arc<str>),
}

impl Abandoned for ClientError {
    fn abandoned() -> Self {
        Self::Unknown("the client's thread panicked".into())
    }
}

impl Abandoned for std::io::Error {
    fn abandoned() -> Self {
        Self::other("the request was dropped without a response")
    }
}
