//! A pool of connections for requests.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::Tls;
use crate::call::Caller;
use crate::shared::lock;

/// The limit of idle connections. Each occupies a thread on the remote replica.
const IDLE_MAX: usize = 32;

/// Sends requests to replicas by address, reusing connections. It can be shared between threads.
pub struct ConnectionPool {
    tls: Option<Tls>,
    /// The idle connections with their addresses and their last use, least recently used first.
    idle: Mutex<VecDeque<(String, Caller, Instant)>>,
}

impl std::fmt::Debug for ConnectionPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ConnectionPool")
    }
}

impl Default for ConnectionPool {
    fn default() -> Self {
        Self::new(None)
    }
}

impl ConnectionPool {
    /// Creates an empty pool. `tls` is required if the replicas use TLS.
    pub fn new(tls: Option<Tls>) -> Self {
        let idle = Mutex::default();
        Self { tls, idle }
    }

    /// Closes the connections that have been idle for `timeout`.
    pub(crate) fn close_idle(&self, timeout: Duration) {
        lock(&self.idle).retain(|(.., used_at)| used_at.elapsed() < timeout);
    }

    /// Sends a request to the replica at `address` (`host:port`) and returns the response.
    ///
    /// # Errors
    /// Returns [`ErrorKind::ConnectionRefused`] if the request was not sent, regardless of the
    /// cause. After any other error, such as a lack of progress for `timeout`, the replica may have
    /// executed the request.
    pub fn request(&self, address: &str, request: &[u8], timeout: Duration) -> io::Result<Bytes> {
        // `connect_timeout` rejects a zero timeout.
        let timeout = timeout.max(Duration::from_millis(1));
        let mut caller = match self.take_idle(address) {
            Some(caller) => caller,
            None => Caller::dial(address, timeout, self.tls.as_ref())
                .map_err(|error| io::Error::new(ErrorKind::ConnectionRefused, error))?,
        };
        let response = caller.call(request, timeout).map_err(io::Error::other)?;
        let mut idle = lock(&self.idle);
        idle.push_back((address.to_owned(), caller, Instant::now()));
        if idle.len() > IDLE_MAX {
            idle.pop_front();
        }
        Ok(response)
    }

    /// Takes an idle connection to `address`. Skips connections that the replica has closed,
    /// because a request on one would have an unknown outcome.
    fn take_idle(&self, address: &str) -> Option<Caller> {
        let mut idle = lock(&self.idle);
        loop {
            let position = idle.iter().rposition(|(to, ..)| to == address)?;
            let (_, caller, _) = idle.remove(position)?;
            if caller.is_open() {
                return Some(caller);
            }
        }
    }
}
