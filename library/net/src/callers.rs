//! A pool of connections for requests.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;

use crate::Tls;
use crate::call::Caller;
use crate::shared::lock;

/// The limit of idle connections, each of which occupies a thread of its replica.
const IDLE_MAX: usize = 32;

/// Sends requests to replicas by address, and reuses the connections. Threads may share it.
#[derive(Default)]
pub struct Callers {
    tls: Option<Tls>,
    /// The idle connections with their addresses, the least recently used first.
    idle: Mutex<VecDeque<(String, Caller)>>,
}

impl Callers {
    /// Creates an empty pool. It needs certificates if the replicas use TLS.
    pub fn new(tls: Option<Tls>) -> Self {
        let idle = Mutex::default();
        Self { tls, idle }
    }

    /// Sends a request to the replica at `address`, a `host:port`, and returns its response.
    ///
    /// # Errors
    /// [`ErrorKind::ConnectionRefused`] if the request was not sent, for whatever reason. After any
    /// other error, such as no progress for `timeout`, the replica may have executed it.
    pub fn request(&self, address: &str, request: &[u8], timeout: Duration) -> io::Result<Bytes> {
        // Sockets reject a timeout of zero.
        let timeout = timeout.max(Duration::from_millis(1));
        let mut caller = match self.take_idle(address) {
            Some(caller) => caller,
            None => Caller::dial(address, timeout, self.tls.as_ref())
                .map_err(|error| io::Error::new(ErrorKind::ConnectionRefused, error))?,
        };
        let response = caller.call(request, timeout).map_err(io::Error::other)?;
        let mut idle = lock(&self.idle);
        if idle.len() == IDLE_MAX {
            idle.pop_front();
        }
        idle.push_back((address.to_owned(), caller));
        Ok(response)
    }

    /// Skips connections that the replica has closed, because a request on one of them would end
    /// with an unknown outcome.
    fn take_idle(&self, address: &str) -> Option<Caller> {
        let mut idle = lock(&self.idle);
        loop {
            let position = idle.iter().rposition(|(to, _)| to == address)?;
            let (_, caller) = idle.remove(position)?;
            if caller.is_open() {
                return Some(caller);
            }
        }
    }
}
