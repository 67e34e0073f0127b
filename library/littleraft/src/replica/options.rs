//! The options of a proposal.

use std::time::Duration;

use crate::state_machine::session::RequestId;

/// The timeout, term and session of a proposal, for `Replica::propose_with`.
///
/// ```
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::time::Duration;
/// # use littleraft::error::ProposeError;
/// # use littleraft::request::ProposeOptions;
/// # let replica = leader()?;
/// let options = ProposeOptions::new().timeout(Duration::from_secs(30));
/// assert_eq!(replica.propose_with(1, options).wait()?.response, 1);
///
/// let earlier_term = ProposeOptions::new().in_term(replica.status().term - 1);
/// let rejected = replica.propose_with(1, earlier_term).wait();
/// assert!(matches!(rejected, Err(ProposeError::TermMismatch { .. })));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use = "options do nothing unless they are passed to `propose_with`"]
pub struct ProposeOptions {
    pub(crate) term: Option<u64>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) request_id: Option<RequestId>,
}

impl ProposeOptions {
    /// Returns the defaults, which `Replica::propose` uses.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the timeout of this proposal, overriding `Config::timeout`.
    ///
    /// If the proposal times out before it could have reached any leader, the error is
    /// [`Unavailable`](crate::error::ProposeError::Unavailable). Otherwise, the error is
    /// [`Unknown`](crate::error::ProposeError::Unknown).
    pub fn timeout(mut self, time: Duration) -> Self {
        self.timeout = Some(time);
        self
    }

    /// Applies the command at most once, no matter how often it is proposed with this key from a
    /// [`Session`](crate::request::Session).
    pub fn request_id(mut self, request_id: RequestId) -> Self {
        self.request_id = Some(request_id);
        self
    }

    /// Restricts the command to the given term, so that it is rejected after a leader change.
    pub fn in_term(mut self, term: u64) -> Self {
        self.term = Some(term);
        self
    }
}
