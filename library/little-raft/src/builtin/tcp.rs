//! The built-in TCP transport.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{Identity, Member, Message, ReplicaId};
use little_raft_net::{
    ConnectionPool, Handler, Hello, Listener, Options, Reason, Rejection, Side, Tcp, Tls,
};

use crate::transport::{Cluster, Inbox};
use little_raft_engine::event::Event;

/// The TCP transport, which uses one connection per peer and direction.
pub struct TcpCluster {
    listener: Option<Listener>,
    tcp: Option<Tcp>,
    hello: Hello,
    peers: Mutex<Peers>,
    /// Whether [`Peers::unconnected`] may have entries, so that `send` normally takes no lock.
    has_unconnected: AtomicBool,
    /// The address of this replica in the initial membership, if any.
    initial_address: String,
    /// The advertised address, if one was configured.
    address: Option<String>,
    connection_pool: ConnectionPool,
    max_message_bytes: usize,
}

struct Peers {
    addresses: BTreeMap<ReplicaId, String>,
    /// Peers that could not be added because the process ran out of threads or file descriptors.
    unconnected: BTreeSet<ReplicaId>,
}

impl TcpCluster {
    /// Creates a transport that listens on `address` for the replica with the given `identity`. The
    /// `peers` are dialed when the replica starts.
    ///
    /// # Errors
    /// Returns an error if the address cannot be bound.
    pub fn bind(
        address: &str,
        identity: &Identity,
        peers: BTreeMap<ReplicaId, String>,
    ) -> io::Result<Self> {
        let options = Options::default();
        let max_message_bytes = options.max_frame_bytes;
        Ok(Self {
            listener: Some(Tcp::bind(address, options).map_err(io::Error::other)?),
            tcp: None,
            hello: Hello {
                cluster: identity.cluster,
                replica: identity.replica,
                directory_id: identity.directory_id,
                incarnation: identity.incarnation,
            },
            peers: Mutex::new(Peers {
                addresses: peers,
                unconnected: BTreeSet::new(),
            }),
            has_unconnected: AtomicBool::new(false),
            connection_pool: ConnectionPool::default(),
            initial_address: address_of(identity.replica, &identity.initial_members),
            address: None,
            max_message_bytes,
        })
    }

    /// Listens on an additional address.
    ///
    /// # Errors
    /// Returns an error if the address cannot be bound.
    pub fn and_on(mut self, address: &str) -> io::Result<Self> {
        let listener = self
            .listener
            .take()
            .map(|listener| listener.and_on(address));
        self.listener = listener.transpose().map_err(io::Error::other)?;
        Ok(self)
    }

    /// Enables TLS if `tls` is `Some`. All peers must use the same setting.
    #[must_use]
    pub fn secured_by(mut self, tls: Option<Tls>) -> Self {
        self.connection_pool = ConnectionPool::new(tls.clone());
        self.listener = self
            .listener
            .take()
            .map(|listener| listener.secured_by(tls));
        self
    }

    /// Advertises `address`, a `host:port`, to the peers. It may differ from the address in the
    /// membership.
    #[must_use]
    pub fn reached_at(mut self, address: impl Into<String>) -> Self {
        self.address = Some(address.into());
        self
    }

    fn peers(&self) -> MutexGuard<'_, Peers> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Retries adding a peer if an earlier attempt failed.
    fn retry_peer(&self, tcp: &Tcp, id: ReplicaId) {
        let mut peers = self.peers();
        if peers.unconnected.contains(&id) && tcp.set_peer(id, &peers.addresses[&id]).is_ok() {
            peers.unconnected.remove(&id);
        }
        self.has_unconnected
            .store(!peers.unconnected.is_empty(), Ordering::Relaxed);
    }
}

impl Cluster for TcpCluster {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        let listener = self.listener.take();
        let listener =
            listener.ok_or_else(|| io::Error::other("transport has already been started"))?;
        if let Some(address) = &self.address {
            inbox.found(self.hello.replica, address);
        }
        let handler = Arc::new(Incoming { inbox });
        let listener = listener.reached_at(self.address.as_ref().unwrap_or(&self.initial_address));
        let peers = self.peers().addresses.clone();
        self.tcp = Some(listener.start(self.hello, peers, handler)?);
        Ok(())
    }

    fn send(&self, to: ReplicaId, message: Box<Message>) {
        let Some(tcp) = &self.tcp else { return };
        if self.has_unconnected.load(Ordering::Relaxed) {
            self.retry_peer(tcp, to);
        }
        tcp.send(to, *message);
    }

    fn members_changed(&self, members: &[Member]) {
        let Some(tcp) = &self.tcp else { return };
        let recorded_address = address_of(self.hello.replica, members);
        tcp.set_own_address(self.address.as_ref().unwrap_or(&recorded_address));
        let Peers {
            addresses,
            unconnected,
        } = &mut *self.peers();
        addresses.retain(|id, _| {
            let is_member = members.iter().any(|member| member.id == *id);
            if !is_member {
                tcp.remove_peer(*id);
                unconnected.remove(id);
            }
            is_member
        });
        for member in members {
            let (id, address) = (member.id, &member.address);
            if addresses.get(&id) == Some(address) {
                continue;
            }
            addresses.insert(id, address.clone());
            if let Err(error) = tcp.set_peer(id, address) {
                tracing::error!(%id, %error, "cannot connect to a new member yet");
                unconnected.insert(id);
                self.has_unconnected.store(true, Ordering::Relaxed);
            }
        }
    }

    fn request(&self, address: &str, request: Bytes, timeout: Duration) -> io::Result<Bytes> {
        self.connection_pool.request(address, &request, timeout)
    }

    fn max_message_bytes(&self) -> usize {
        self.max_message_bytes
    }
}

impl Drop for TcpCluster {
    fn drop(&mut self) {
        if let Some(tcp) = &self.tcp {
            tcp.stop();
        }
    }
}

fn address_of(id: ReplicaId, members: &[Member]) -> String {
    let member = members.iter().find(|member| member.id == id);
    member.map_or_else(String::new, |member| member.address.clone())
}

struct Incoming {
    inbox: Inbox,
}

impl Handler for Incoming {
    fn deliver(&self, message: Message) {
        self.inbox.deliver(message);
    }

    fn unreachable(&self, peer: ReplicaId) {
        self.inbox.unreachable(peer);
    }

    fn crashed(&self, peer: ReplicaId) {
        self.inbox.crashed(peer);
    }

    fn disconnected(&self, peer: ReplicaId, error: &io::Error) {
        self.inbox
            .emit(&Event::Disconnected(peer, error.to_string().into()));
    }

    fn sent(&self, to: ReplicaId, bytes: usize) {
        self.inbox.emit(&Event::Sent(to, bytes));
    }

    fn received(&self, from: ReplicaId, bytes: usize) {
        self.inbox.emit(&Event::Received(from, bytes));
    }

    fn found(&self, peer: ReplicaId, address: &str) {
        self.inbox.found(peer, address);
        self.inbox.emit(&Event::Reconnected(peer));
    }

    fn foreign_peer(&self, address: &str) {
        self.inbox.foreign_peer(address);
    }

    fn call(&self, request: Bytes) -> Option<Bytes> {
        Some(self.inbox.respond(request))
    }

    fn rejected(&self, rejection: Rejection) {
        if let (Some(by), Some(reason)) = (rejection.peer, rejection_reason(&rejection)) {
            self.inbox.rejected(by, reason);
        }
        match rejection.reason {
            // A joining replica may start before it has been added.
            Reason::NotMember { .. } => tracing::info!(%rejection, "connection rejected"),
            Reason::Copied { .. } => {
                tracing::error!(%rejection, "two replicas are running as the same member")
            }
            _ => tracing::warn!(%rejection, "connection rejected"),
        }
    }
}

/// Returns the reason why the replica that was dialed cannot be a peer of this replica.
fn rejection_reason(rejection: &Rejection) -> Option<String> {
    match &rejection.reason {
        _ if rejection.side == Side::Accepting => None,
        Reason::ByPeer(text) => Some(format!("peer replied: \"{text}\"")),
        reason @ (Reason::OtherCluster { .. }
        | Reason::OtherReplica { .. }
        | Reason::OtherVersion { .. }) => Some(reason.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Instant;

    use super::*;
    use crate::transport::Deliver;
    use little_raft_engine::error::Rejected;

    struct Nobody;
    impl Deliver for Nobody {
        fn message(&self, _: Box<Message>) {}
        fn unreachable(&self, _: ReplicaId) {}
        fn rejected(&self, _: Rejected) {}
        fn emit(&self, _: &Event) {}
    }

    #[test]
    fn removed_unreachable_peer_is_no_longer_dialed() {
        let members = [1, 2, 3].map(|id| Member::voter(id, "127.0.0.1:1"));
        let identity = Identity {
            cluster: 7,
            replica: ReplicaId(1),
            directory_id: 1,
            incarnation: 1,
            initial_members: members.to_vec(),
        };
        let mut cluster = TcpCluster::bind("127.0.0.1:0", &identity, BTreeMap::new())
            .expect("a port should be free");
        let inbox = Inbox::new(Arc::new(Nobody));
        cluster.start(inbox).expect("transport should start");
        cluster.members_changed(&members);
        cluster.members_changed(&members[..2]);
        let tcp = cluster.tcp.as_ref().expect("transport should be started");
        let end = Instant::now() + Duration::from_secs(20);
        while tcp.peers() != [ReplicaId(2)] {
            assert!(Instant::now() < end, "{:?}", tcp.peers());
            thread::sleep(Duration::from_millis(10));
        }
    }
}
