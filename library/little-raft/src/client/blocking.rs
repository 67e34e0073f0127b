//! Blocking requests to one peer.

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use bytes::Bytes;
use little_raft_core::Codec;

use super::request::{Failure, Request};
use crate::transport::Requester;

/// The longest time that a peer may spend on a request.
const ATTEMPT: Duration = Duration::from_secs(5);
/// The additional time that the response may take in transit.
pub(super) const TRANSIT: Duration = Duration::from_millis(500);

/// Sends requests to the peer at one address.
pub(crate) struct BlockingClient {
    pub(super) requester: Requester,
    pub(super) address: String,
}

impl BlockingClient {
    /// Makes one attempt at a request.
    pub(super) fn call(&self, request: &Request, end: Instant) -> Result<Bytes, Failure> {
        let left = end.saturating_duration_since(Instant::now());
        let time = left.clamp(Duration::from_millis(1), ATTEMPT);
        let response =
            self.requester
                .call(&self.address, request.encode_with(time), time + TRANSIT);
        let at = |text| format!("{}: {text}", self.address);
        match response.and_then(decode_response) {
            Ok(Err(Failure::Transient(text))) => Err(Failure::Transient(at(text))),
            Ok(Err(Failure::Unknown(text))) => Err(Failure::Unknown(at(text))),
            Ok(reply) => reply,
            Err(error) => Err(match error.kind() {
                ErrorKind::Unsupported => Failure::Rejected(error.to_string()),
                ErrorKind::ConnectionRefused => Failure::Transient(at(error.to_string())),
                _ => Failure::Unknown(at(error.to_string())),
            }),
        }
    }
}

/// Decodes a response. The outer error means that no running replica responded.
pub(crate) fn decode_response(response: Bytes) -> io::Result<Result<Bytes, Failure>> {
    if response.is_empty() {
        let text = "the replica is not running";
        return Err(io::Error::new(ErrorKind::ConnectionRefused, text));
    }
    Codec::from_bytes(response).map_err(io::Error::other)
}

/// Returns the deadline for a timeout, which may be `Duration::MAX`.
pub(crate) fn after(timeout: Duration) -> Instant {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    Instant::now() + timeout.min(YEAR)
}
