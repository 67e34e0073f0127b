//! Blocking requests that are retried until their outcome is known.

use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use little_raft_core::Codec;
use little_raft_engine::error::ClientError;
use little_raft_engine::session::{RequestId, Session};

use super::request::{Failure, Request};
use super::router::Router;
use super::session::ClientSession;
use crate::transport::Requester;

/// The backoff between two attempts.
pub(super) const PAUSE: Duration = Duration::from_millis(20);

/// The untyped, blocking core of a client. It can be shared between threads.
pub(crate) struct BlockingClient {
    pub(crate) router: Router,
    session: ClientSession,
}

impl BlockingClient {
    pub(crate) fn new(
        requester: Requester,
        addresses: impl IntoIterator<Item = impl ToString>,
    ) -> Self {
        Self {
            router: Router::new(
                requester,
                addresses.into_iter().map(|it| it.to_string()).collect(),
            ),
            session: ClientSession::default(),
        }
    }

    /// Proposes an encoded command in the client's session, and returns the encoded response.
    pub(super) fn propose(&self, command: Bytes, end: Instant) -> Result<Bytes, ClientError> {
        loop {
            let request_id = self.next_key(end)?;
            let command = command.clone();
            match self.retry(
                &Request::Propose {
                    request_id,
                    command,
                },
                end,
            ) {
                // No attempt was applied.
                Err(Failure::SessionExpired) => self.session.forget(request_id),
                outcome => {
                    self.session.acknowledge(request_id);
                    return Ok(outcome?);
                }
            }
        }
    }

    /// Returns the session key for a new command, and registers a session if there is none.
    fn next_key(&self, end: Instant) -> Result<RequestId, ClientError> {
        loop {
            if let Some(request_id) = self.session.name() {
                return Ok(request_id);
            }
            if self.session.begin() {
                let registered = self.retry(&Request::Register, end);
                let registered = registered.map_err(ClientError::from).and_then(read);
                self.session
                    .end(registered.clone().ok().map(Session::registered));
                registered.map_err(|error| match error {
                    // The command has not been proposed yet.
                    ClientError::Unknown(text) => ClientError::Unavailable(text),
                    error => error,
                })?;
            } else if Instant::now() >= end {
                let text = "timed out registering the client session";
                return Err(ClientError::Unavailable(text.into()));
            } else {
                thread::sleep(PAUSE);
            }
        }
    }

    /// Retries an idempotent request until its outcome is known or the deadline has passed.
    pub(super) fn retry(&self, request: &Request, end: Instant) -> Result<Bytes, Failure> {
        let mut maybe_executed = false;
        loop {
            let failure = match self.router.call(request, end) {
                Ok(reply) => return Ok(reply),
                Err(failure) => failure,
            };
            maybe_executed |= matches!(failure, Failure::Unknown(_));
            if !failure.is_transient() || Instant::now() >= end {
                return Err(if maybe_executed {
                    Failure::Unknown(failure.to_string())
                } else {
                    failure
                });
            }
            thread::sleep(PAUSE);
        }
    }
}

impl Drop for BlockingClient {
    fn drop(&mut self) {
        if let Some(session) = self.session.id() {
            self.router.notify(&Request::Close(session));
        }
    }
}

/// Returns the deadline for a timeout, which may be `Duration::MAX`.
pub(crate) fn after(timeout: Duration) -> Instant {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    Instant::now() + timeout.min(YEAR)
}

pub(crate) fn read<T: Codec>(reply: Bytes) -> Result<T, ClientError> {
    T::from_bytes(reply).map_err(|error| ClientError::Unknown(error.to_string()))
}

impl From<Failure> for ClientError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Rejected(text) | Failure::Lagging(text) => Self::Rejected(text),
            Failure::Transient(text) => Self::Unavailable(text),
            Failure::Unknown(text) => Self::Unknown(text),
            done @ Failure::NoReply(_) => Self::Unknown(done.to_string()),
            other @ Failure::SessionExpired => Self::Rejected(other.to_string()),
        }
    }
}
