//! An in-process transport that can simulate network partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use littleraft_core::{Message, ReplicaId};

use super::{Cluster, Inbox};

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
    hub: Arc<Hub>,
}

littleraft_core::impl_debug!(MemoryCluster);

#[derive(Default)]
struct Hub {
    /// Incremented on every change, so that links can cache their routes.
    version: AtomicU64,
    links: Mutex<Links>,
}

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
        MemoryLink {
            hub: self.clone(),
            id: id.into(),
            number: None,
            routes: Mutex::default(),
        }
    }

    /// Drops all further messages from `from` to `to`. The opposite direction is unaffected.
    pub fn cut(&self, from: impl Into<ReplicaId>, to: impl Into<ReplicaId>) {
        let link = (from.into(), to.into());
        self.change(|links| {
            links.cut.insert(link);
        });
    }

    /// Drops all further messages to and from `id`.
    pub fn isolate(&self, id: impl Into<ReplicaId>) {
        let id = id.into();
        self.change(|links| {
            let others = links.inboxes.values().filter(|(other, _)| *other != id);
            let both = others.flat_map(|&(other, _)| [(id, other), (other, id)]);
            links.cut.extend(both);
        });
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.change(|links| links.cut.clear());
    }

    fn change(&self, change: impl FnOnce(&mut Links)) {
        let mut links = self.links();
        change(&mut links);
        self.hub.version.fetch_add(1, Ordering::Release);
    }

    fn links(&self) -> MutexGuard<'_, Links> {
        let links = self.hub.links.lock();
        links.unwrap_or_else(PoisonError::into_inner)
    }

    fn version(&self) -> u64 {
        self.hub.version.load(Ordering::Acquire)
    }
}

/// One replica's end of a [`MemoryCluster`].
struct MemoryLink {
    hub: MemoryCluster,
    id: ReplicaId,
    /// The hub's version when this link was started.
    number: Option<u64>,
    routes: Mutex<Routes>,
}

/// A cache of the reachable replicas, which avoids contention on the hub's lock.
#[derive(Default)]
struct Routes {
    inboxes: BTreeMap<String, (ReplicaId, Inbox)>,
    version: u64,
}

impl MemoryLink {
    fn routes(&self) -> MutexGuard<'_, Routes> {
        let mut routes = self.routes.lock().unwrap_or_else(PoisonError::into_inner);
        if routes.version != self.hub.version() {
            let links = self.hub.links();
            let inboxes = links.inboxes.values().rev();
            routes.inboxes = inboxes
                .map(|it| (it.1.address().into(), it.clone()))
                .collect();
            routes
                .inboxes
                .retain(|_, (to, _)| !links.cut.contains(&(self.id, *to)));
            routes.version = self.hub.version();
        }
        routes
    }
}

impl Cluster for MemoryLink {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.hub.change(|links| {
            let number = *self.number.insert(self.hub.version());
            links.inboxes.insert(number, (self.id, inbox));
        });
        Ok(())
    }

    fn send(&self, address: &str, message: Box<Message>) {
        if let Some((_, inbox)) = self.routes().inboxes.get(address) {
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
            self.hub.change(|links| {
                links.inboxes.remove(&number);
            });
        }
    }
}
