//! Sends requests through a transport, and blocks until their responses arrive.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::Cluster;
use crate::cancel::Cancellation;

/// How often a wait for a response checks for cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A transport, and the flag that interrupts its requests.
#[derive(Clone)]
pub(crate) struct Requester {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) cancellation: Cancellation,
}

impl Requester {
    /// Returns a requester that is never cancelled.
    pub(crate) fn new(cluster: impl Cluster) -> Self {
        Self {
            cluster: Arc::new(cluster),
            cancellation: Cancellation::default(),
        }
    }

    /// Returns the response to one request, with the errors of [`Cluster::request`].
    pub(crate) fn call(
        &self,
        address: &str,
        request: Bytes,
        timeout: Duration,
    ) -> io::Result<Bytes> {
        let responses = self.send([address], &request, timeout);
        self.receive(&responses, None).unwrap_or_else(|| {
            Err(if self.cancellation.is_cancelled() {
                // This is the only kind of error that callers do not retry.
                io::Error::new(ErrorKind::Unsupported, "the replica is stopping")
            } else {
                io::Error::other("the transport has dropped the request")
            })
        })
    }

    /// Sends a request to all addresses concurrently, and returns the responses as they arrive,
    /// until the deadline.
    pub(crate) fn broadcast<'a>(
        &self,
        addresses: impl IntoIterator<Item = &'a str>,
        request: Bytes,
        timeout: Duration,
        deadline: Instant,
    ) -> impl Iterator<Item = Bytes> {
        let responses = self.send(addresses, &request, timeout);
        std::iter::from_fn(move || self.receive(&responses, Some(deadline))).flatten()
    }

    fn send<'a>(
        &self,
        addresses: impl IntoIterator<Item = &'a str>,
        request: &Bytes,
        timeout: Duration,
    ) -> Receiver<io::Result<Bytes>> {
        let (sender, responses) = mpsc::channel();
        if !self.cancellation.is_cancelled() {
            for address in addresses {
                let sender = sender.clone();
                let reply = Box::new(move |response| drop(sender.send(response)));
                self.cluster
                    .request(address, request.clone(), timeout, reply);
            }
        }
        responses
    }

    /// Returns `None` after a cancellation, at the deadline, or if no request is outstanding.
    fn receive<T>(&self, responses: &Receiver<T>, deadline: Option<Instant>) -> Option<T> {
        let is_over =
            || self.cancellation.is_cancelled() || deadline.is_some_and(|at| at <= Instant::now());
        loop {
            match responses.recv_timeout(POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) if !is_over() => {}
                outcome => return outcome.ok(),
            }
        }
    }
}
