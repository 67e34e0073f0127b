//! A hub that carries messages between the replicas of one process, and can cut its links.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use little_raft_core::{Message, ReplicaId};

use crate::transport::{Cluster, Inbox};

/// Connects replicas of one process: each message goes straight into the receiver's inbox.
///
/// ```
/// # use little_raft::cluster::MemoryCluster;
/// let hub = MemoryCluster::new();
/// let first = hub.link(1); // for `Builder::cluster`
/// hub.cut(1, 2);
/// hub.heal();
/// # let _ = first;
/// ```
#[derive(Clone, Default)]
pub struct MemoryCluster {
    hub: Arc<Hub>,
}

#[derive(Default)]
struct Hub {
    /// Counts the changes, so that a link need not look at what has not changed.
    version: AtomicU64,
    links: Mutex<Links>,
}

#[derive(Default)]
struct Links {
    inboxes: BTreeMap<ReplicaId, Inbox>,
    cut: BTreeSet<(ReplicaId, ReplicaId)>,
}

impl MemoryCluster {
    /// A hub that nobody is connected to yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// The [`Cluster`] of the replica called `id`.
    pub fn link<I: Into<ReplicaId>>(&self, id: I) -> impl Cluster + use<I> {
        MemoryLink {
            hub: self.clone(),
            id: id.into(),
            reached: BTreeMap::new(),
            version: 0,
        }
    }

    /// Loses all that `from` sends to `to`, from now on. One direction only.
    pub fn cut(&self, from: impl Into<ReplicaId>, to: impl Into<ReplicaId>) {
        let link = (from.into(), to.into());
        self.change(|links| {
            links.cut.insert(link);
        });
    }

    /// Cuts all links of `id`, in both directions.
    pub fn isolate(&self, id: impl Into<ReplicaId>) {
        let id = id.into();
        self.change(|links| {
            let others = links.inboxes.keys().filter(|&&other| other != id);
            let both = others.flat_map(|&other| [(id, other), (other, id)]);
            links.cut.extend(both);
        });
    }

    /// Mends all links.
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
}

/// One replica's end of a [`MemoryCluster`].
struct MemoryLink {
    hub: MemoryCluster,
    id: ReplicaId,
    /// The replicas that this link reaches, as of `version` of the hub.
    reached: BTreeMap<ReplicaId, Inbox>,
    version: u64,
}

impl MemoryLink {
    fn look(&mut self) {
        let links = self.hub.links();
        let reaches = |to: &ReplicaId| !links.cut.contains(&(self.id, *to));
        let reached = links.inboxes.iter().filter(|(to, _)| reaches(to));
        self.reached = reached.map(|(to, inbox)| (*to, inbox.clone())).collect();
        self.version = self.hub.hub.version.load(Ordering::Acquire);
    }
}

impl Cluster for MemoryLink {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.hub.change(|links| {
            links.inboxes.insert(self.id, inbox);
        });
        Ok(())
    }

    fn send(&mut self, to: ReplicaId, message: Box<Message>) {
        if self.version != self.hub.hub.version.load(Ordering::Acquire) {
            self.look();
        }
        if let Some(inbox) = self.reached.get(&to) {
            inbox.deliver(message);
        }
    }

    fn max_message_bytes(&self) -> usize {
        4 << 20
    }
}

impl Drop for MemoryLink {
    fn drop(&mut self) {
        self.hub.change(|links| {
            links.inboxes.remove(&self.id);
        });
    }
}
