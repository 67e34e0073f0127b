//! The built-in cluster: TCP.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{Identity, Member, Message, ReplicaId};
use little_raft_net::{
    Handler, Hello, Listener, Newcomer, Options, Reason, Refusal, Side, Tcp, Tls,
};

use crate::members::is_host_and_port;
use crate::transport::{Cluster, Inbox};
use little_raft_engine::error::StartError;

/// Replicas that talk through TCP, a connection a direction and peer.
pub struct TcpCluster {
    listener: Option<Listener>,
    tcp: Option<Tcp>,
    hello: Hello,
    peers: BTreeMap<ReplicaId, String>,
    /// Peers without a connection, because no threads or file descriptors were left for them.
    unmet: BTreeSet<ReplicaId>,
    /// The address at which the group knows this replica; empty until it knows that it is a member.
    recorded_address: String,
    /// The address at which peers reach this replica, if somebody has said so.
    address: Option<String>,
    max_message_bytes: usize,
}

impl TcpCluster {
    /// Listens on `address` for the replica that `identity` names; its peers are dialed at the given addresses once
    /// the replica starts.
    ///
    /// # Errors
    /// When the address can't be listened on.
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
                boot: identity.boot,
            },
            peers,
            unmet: BTreeSet::new(),
            recorded_address: address_of(identity.replica, &identity.initial_members),
            address: None,
            max_message_bytes,
        })
    }

    /// Listens on another address, too.
    ///
    /// # Errors
    /// When the address can't be listened on.
    pub fn and_on(mut self, address: &str) -> io::Result<Self> {
        let listener = self.listener.take().map(|it| it.and_on(address));
        self.listener = listener.transpose().map_err(io::Error::other)?;
        Ok(self)
    }

    /// Speaks TLS with all peers if there are certificates. All peers must do the same.
    #[must_use]
    pub fn secured_by(mut self, tls: Option<Tls>) -> Self {
        self.listener = self.listener.take().map(|it| it.secured_by(tls));
        self
    }

    /// Tells the peers that they reach this replica at `address`, a `host:port`. The group may have recorded another one.
    #[must_use]
    pub fn reached_at(mut self, address: impl Into<String>) -> Self {
        self.address = Some(address.into());
        self
    }

    fn own_address(&self) -> &str {
        self.address.as_ref().unwrap_or(&self.recorded_address)
    }

    /// The first address on which it listens.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        let listening = self.listener.as_ref().map(Listener::local_addr);
        listening.or_else(|| self.tcp.as_ref().map(Tcp::local_addr))
    }
}

/// Returns the replica that listens for its peers at `address`, a `host:port`, or `None` if none answers within `timeout`.
/// Blocks. If the replicas speak TLS, it needs certificates.
pub fn who_listens(address: &str, timeout: Duration, tls: Option<&Tls>) -> Option<ReplicaId> {
    let hello = little_raft_net::ask(address, timeout, tls).ok()?;
    Some(hello.replica)
}

impl Cluster for TcpCluster {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        let listener = self.listener.take();
        let listener = listener.ok_or_else(|| io::Error::other("it was started already"))?;
        if let Some(address) = &self.address {
            inbox.found(self.hello.replica, address);
        }
        let handler = Arc::new(Incoming { inbox });
        let listener = listener.reached_at(self.own_address());
        self.tcp = Some(listener.start(self.hello, self.peers.clone(), handler)?);
        Ok(())
    }

    fn send(&mut self, to: ReplicaId, message: Box<Message>) {
        let Some(tcp) = &self.tcp else { return };
        if self.unmet.contains(&to) && tcp.set_peer(to, &self.peers[&to]).is_ok() {
            self.unmet.remove(&to);
        }
        tcp.send(to, *message);
    }

    fn members_changed(&mut self, members: &[Member]) {
        self.recorded_address = address_of(self.hello.replica, members);
        let Some(tcp) = &self.tcp else { return };
        tcp.set_own_address(self.own_address());
        self.peers.retain(|id, _| {
            let is_member = members.iter().any(|member| member.id == *id);
            if !is_member {
                tcp.remove_peer(*id);
                self.unmet.remove(id);
            }
            is_member
        });
        for member in members {
            let (id, address) = (member.id, &member.address);
            if self.peers.get(&id) == Some(address) {
                continue;
            }
            self.peers.insert(id, address.clone());
            if let Err(error) = tcp.set_peer(id, address) {
                tracing::error!(%id, %error, "no connection to a new member can be made yet");
                self.unmet.insert(id);
            }
        }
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

    fn sent(&self, to: ReplicaId, bytes: usize) {
        self.inbox.sent(to, bytes);
    }

    fn received(&self, from: ReplicaId, bytes: usize) {
        self.inbox.received(from, bytes);
    }

    fn found(&self, peer: ReplicaId, address: &str) {
        self.inbox.found(peer, address);
    }

    fn join(&self, newcomer: Newcomer) -> Result<(), String> {
        let Newcomer {
            replica,
            address,
            witness,
        } = newcomer;
        if replica == ReplicaId(0) || !is_host_and_port(&address) {
            let (id, address) = (replica, address);
            return Err(StartError::BadAddress { id, address }.to_string());
        }
        let member = match witness {
            true => Member::witness(replica, address),
            false => Member::voter(replica, address),
        };
        self.inbox.join(&member)
    }

    fn call(&self, request: Bytes) -> Option<Bytes> {
        self.inbox.call(request)
    }

    fn refused(&self, refusal: Refusal) {
        if let (Some(by), Some(reason)) = (refusal.peer, why_refused(&refusal)) {
            self.inbox.refused(by, reason);
        }
        match refusal.reason {
            // A replica that joins may start before it is added.
            Reason::NotMember { .. } => tracing::info!(%refusal, "a connection was turned down"),
            Reason::Copied { .. } => tracing::error!(%refusal, "two replicas run as one member"),
            _ => tracing::warn!(%refusal, "a connection was turned down"),
        }
    }
}

/// Returns the reason why the replica that was dialed can't be a peer of this one.
fn why_refused(refusal: &Refusal) -> Option<String> {
    match &refusal.reason {
        _ if refusal.side == Side::Accepting => None,
        Reason::ByPeer(text) => Some(format!("it says: \"{text}\"")),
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
    use little_raft_engine::error::Refused;
    use little_raft_engine::event::Event;

    struct Nobody;
    impl Deliver for Nobody {
        fn message(&self, _: Box<Message>) {}
        fn unreachable(&self, _: ReplicaId) {}
        fn refused(&self, _: Refused) {}
        fn tell(&self, _: &Event) {}
    }

    #[test]
    fn who_has_left_and_is_gone_is_dialed_no_more() {
        let members = [1, 2, 3].map(|id| Member::voter(id, "127.0.0.1:1"));
        let identity = Identity {
            cluster: 7,
            replica: ReplicaId(1),
            directory_id: 1,
            boot: 1,
            initial_members: members.to_vec(),
        };
        let mut cluster =
            TcpCluster::bind("127.0.0.1:0", &identity, BTreeMap::new()).expect("a free port");
        let inbox = Inbox::new(Arc::new(Nobody));
        cluster.start(inbox).expect("there are threads");
        cluster.members_changed(&members);
        cluster.members_changed(&members[..2]);
        let tcp = cluster.tcp.as_ref().expect("it was started");
        let end = Instant::now() + Duration::from_secs(20);
        while tcp.peers() != [ReplicaId(2)] {
            assert!(Instant::now() < end, "{:?}", tcp.peers());
            thread::sleep(Duration::from_millis(10));
        }
    }
}
