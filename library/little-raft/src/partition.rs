//! A simulated network partition, for tests.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{Member, Message, ReplicaId};

use crate::transport::{Cluster, Deliver, Inbox};
use little_raft_engine::error::Rejected;
use little_raft_engine::event::Event;

/// A simulated network partition between a replica and its peers. See
/// [`Builder::partition`](crate::Builder::partition).
///
/// The replica is initially connected. While it is partitioned, all Raft messages to and from it
/// are dropped, but clients can still reach it.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    is_cut_off: Arc<AtomicBool>,
}

impl Partition {
    /// Disconnects the replica from its peers.
    pub fn cut_off(&self) {
        self.is_cut_off.store(true, Ordering::Relaxed);
    }

    /// Reconnects the replica.
    pub fn heal(&self) {
        self.is_cut_off.store(false, Ordering::Relaxed);
    }

    /// Returns whether the replica is partitioned.
    pub fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Relaxed)
    }

    /// Wraps a transport, so that the partition applies to it.
    pub(crate) fn wrap(self, cluster: Arc<dyn Cluster>) -> Arc<dyn Cluster> {
        Arc::new(PartitionedCluster {
            partition: self,
            cluster,
        })
    }
}

/// A transport that drops outgoing messages during a partition.
struct PartitionedCluster {
    partition: Partition,
    cluster: Arc<dyn Cluster>,
}

impl Cluster for PartitionedCluster {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        let partition = self.partition.clone();
        let inbox = Inbox::new(Arc::new(PartitionedInbox { partition, inbox }));
        crate::transport::exclusive(&mut self.cluster).start(inbox)
    }

    fn send(&self, to: ReplicaId, message: Box<Message>) {
        if !self.partition.is_cut_off() {
            self.cluster.send(to, message);
        }
    }

    fn members_changed(&self, members: &[Member]) {
        self.cluster.members_changed(members);
    }

    fn max_message_bytes(&self) -> usize {
        self.cluster.max_message_bytes()
    }

    fn request(&self, address: &str, request: Bytes, timeout: Duration) -> io::Result<Bytes> {
        self.cluster.request(address, request, timeout)
    }
}

/// An inbox that drops incoming messages during a partition.
struct PartitionedInbox {
    partition: Partition,
    inbox: Inbox,
}

impl Deliver for PartitionedInbox {
    fn message(&self, message: Box<Message>) {
        if !self.partition.is_cut_off() {
            self.inbox.deliver(message);
        }
    }

    fn unreachable(&self, peer: ReplicaId) {
        self.inbox.unreachable(peer);
    }

    fn crashed(&self, peer: ReplicaId) {
        if !self.partition.is_cut_off() {
            self.inbox.crashed(peer);
        }
    }

    fn rejected(&self, rejected: Rejected) {
        self.inbox.rejected(rejected.by, rejected.reason);
    }

    #[cfg(feature = "net")]
    fn found(&self, id: ReplicaId, address: &str) {
        if !self.partition.is_cut_off() {
            self.inbox.found(id, address);
        }
    }

    #[cfg(feature = "net")]
    fn foreign_peer(&self, address: &str) {
        if !self.partition.is_cut_off() {
            self.inbox.foreign_peer(address);
        }
    }

    fn call(&self, request: Bytes) -> Option<Bytes> {
        Some(self.inbox.respond(request))
    }

    fn emit(&self, event: &Event) {
        self.inbox.emit(event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::builtin::MemoryCluster;

    #[test]
    fn requests_are_forwarded() {
        let link = Arc::new(MemoryCluster::new().link(1));
        let cluster = Partition::default().wrap(link);
        let response = cluster.request("unknown", Bytes::new(), Duration::ZERO);
        assert_eq!(
            response.map_err(|error| error.kind()),
            Err(io::ErrorKind::ConnectionRefused)
        );
    }
}
