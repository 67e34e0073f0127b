//! The built-in TCP transport. It uses only the public [`Cluster`] and [`Inbox`].

use std::io;
use std::sync::Arc;

use littleraft_core::Message;
use littleraft_net::{Handler, Options, Reason, Rejection, Side, Tcp, Tls};

use super::{Cluster, Inbox};

/// The TCP transport.
pub struct TcpCluster {
    listen: Vec<String>,
    tls: Option<Tls>,
    tcp: Option<Tcp>,
}

impl TcpCluster {
    /// Creates a transport that listens on the addresses in `listen` once it is started, or on the
    /// replica's own address if there are none. Either all peers use TLS, or none.
    pub fn new(listen: Vec<String>, tls: Option<Tls>) -> Self {
        Self {
            listen,
            tls,
            tcp: None,
        }
    }
}

impl Cluster for TcpCluster {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        let mut addresses = self.listen.iter().map(String::as_str);
        let first = addresses.next().unwrap_or(inbox.address());
        let listener = Tcp::bind(first, Options::default())
            .and_then(|listener| addresses.try_fold(listener, |it, other| it.and_on(other)))
            .map_err(io::Error::other)?
            .secured_by(self.tls.clone());
        self.tcp = Some(listener.start(Arc::new(Incoming(inbox)))?);
        Ok(())
    }

    fn send(&self, address: &str, message: Box<Message>) {
        if let Some(tcp) = &self.tcp {
            tcp.send(address, &message);
        }
    }

    fn max_message_bytes(&self) -> usize {
        Options::default().max_frame_bytes
    }
}

struct Incoming(Inbox);

impl Handler for Incoming {
    fn deliver(&self, message: Message) {
        self.0.deliver(message);
    }

    fn unreachable(&self, address: &str, error: &io::Error) {
        self.0.unreachable(address, error);
    }

    fn crashed(&self, address: &str) {
        self.0.crashed(address);
    }

    fn rejected(&self, rejection: Rejection) {
        tracing::warn!(%rejection, "connection rejected");
        let is_by_peer = matches!(
            rejection.reason,
            Reason::ByPeer(_) | Reason::VersionMismatch { .. }
        );
        if rejection.side == Side::Dialing && is_by_peer {
            self.0.rejected(&rejection.address, rejection.reason);
        }
    }
}
