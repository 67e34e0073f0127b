//! An in-process transport that can simulate network partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use littleraft_core::ReplicaId;
use parking_lot::{RwLock, RwLockWriteGuard};

use super::cluster::Cluster;
use super::inbox::Inbox;
use super::message::Message;

/// An in-process transport that passes each message directly to its recipient.
///
/// It routes by address, as a network does. Any non-empty string can serve as a member's address.
///
/// ```
/// # use littleraft::transport::MemoryCluster;
/// let hub = MemoryCluster::new();
/// let first = hub.link(1); // pass this to `Builder::cluster`
/// hub.cut(1, 2);
/// hub.heal();
/// # let _ = first;
/// ```
#[derive(Clone, Default)]
pub struct MemoryCluster {
    links: Arc<RwLock<Links>>,
}

littleraft_core::impl_debug!(MemoryCluster);

#[derive(Default)]
struct Links {
    /// The started links by start number. If an address has several, the oldest one receives.
    inboxes: BTreeMap<u64, (ReplicaId, Inbox)>,
    cut: BTreeSet<(ReplicaId, ReplicaId)>,
}

impl MemoryCluster {
    /// Creates a network with no replicas.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the transport for the replica `id`, by which [`cut`](Self::cut) refers to it.
    pub fn link<I: Into<ReplicaId>>(&self, id: I) -> impl Cluster + use<I> {
        MemoryLink { hub: self.clone(), id: id.into(), number: None }
    }

    /// Drops all further messages from `from` to `to`. The opposite direction is unaffected.
    pub fn cut(&self, from: impl Into<ReplicaId>, to: impl Into<ReplicaId>) {
        self.links().cut.insert((from.into(), to.into()));
    }

    /// Drops all further messages to and from `id`.
    pub fn isolate(&self, id: impl Into<ReplicaId>) {
        let id = id.into();
        let links = &mut *self.links();
        let others = links.inboxes.values().filter(|(other, _)| *other != id);
        let both = others.flat_map(|&(other, _)| [(id, other), (other, id)]);
        links.cut.extend(both);
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.links().cut.clear();
    }

    fn links(&self) -> RwLockWriteGuard<'_, Links> {
        self.links.write()
    }
}

/// One replica's end of a [`MemoryCluster`].
struct MemoryLink {
    hub: MemoryCluster,
    id: ReplicaId,
    /// Its start number, once it has started.
    number: Option<u64>,
}

impl Cluster for MemoryLink {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        let inboxes = &mut self.hub.links().inboxes;
        let number = inboxes.keys().next_back().map_or(0, |last| last + 1);
        inboxes.insert(number, (self.id, inbox));
        self.number = Some(number);
        Ok(())
    }

    fn send(&self, address: &str, message: Message) {
        let links = self.hub.links.read();
        let mut inboxes = links.inboxes.values();
        if let Some((to, inbox)) = inboxes.find(|(_, inbox)| inbox.address() == address)
            && !links.cut.contains(&(self.id, *to))
        {
            inbox.deliver(message);
        }
    }

    fn max_message_bytes(&self) -> usize {
        4 << 20
    }
}

impl Drop for MemoryLink {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.hub.links().inboxes.remove(&number);
        }
    }
}
