//! What the errors of all requests have in common.

use super::{Unavailable, UnknownCause};

/// The ways in which any request can end without a response.
#[derive(Clone, Debug)]
pub enum Failure {
    /// The request has had no effect.
    Unavailable(Unavailable),
    /// The request may have had an effect, or may have one later.
    Unknown(UnknownCause),
}

impl From<Unavailable> for Failure {
    fn from(cause: Unavailable) -> Self {
        Self::Unavailable(cause)
    }
}

/// The error type of a request.
pub trait RequestError: Send + 'static {
    /// Returns the error for a request that has ended without a response.
    fn from_failure(failure: Failure) -> Self;
}
