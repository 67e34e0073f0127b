//! The client side of the TCP transport, for callers that do not listen.

use std::io;
#[cfg(feature = "net")]
use std::time::Duration;

#[cfg(feature = "net")]
use bytes::Bytes;
use little_raft_core::{Message, ReplicaId};
#[cfg(feature = "net")]
use little_raft_net::{ConnectionPool, Options, Tls};

use crate::transport::{Cluster, Inbox};

/// A transport that only sends requests, over TCP. Without the `net` feature, all requests fail as
/// unsupported.
#[derive(Default)]
pub(crate) struct Dialer {
    #[cfg(feature = "net")]
    connection_pool: ConnectionPool,
}

#[cfg(feature = "net")]
impl Dialer {
    pub(crate) fn new(tls: Option<Tls>) -> Self {
        let connection_pool = ConnectionPool::new(tls);
        Self { connection_pool }
    }
}

impl Dialer {
    /// Keeps no idle connections, each of which would occupy a thread on a peer.
    pub(crate) fn without_reuse(self) -> Self {
        Self {
            #[cfg(feature = "net")]
            connection_pool: self.connection_pool.without_reuse(),
        }
    }
}

impl Cluster for Dialer {
    fn start(&mut self, _: Inbox) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn send(&self, _: ReplicaId, _: Box<Message>) {}

    fn max_message_bytes(&self) -> usize {
        #[cfg(feature = "net")]
        return Options::default().max_frame_bytes;
        #[cfg(not(feature = "net"))]
        return usize::MAX;
    }

    #[cfg(feature = "net")]
    fn request(&self, address: &str, request: Bytes, timeout: Duration) -> io::Result<Bytes> {
        self.connection_pool.request(address, &request, timeout)
    }
}
