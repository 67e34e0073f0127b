//! An in-process transport that can simulate network partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{Member, Message, ReplicaId};

use crate::transport::{Cluster, Inbox};

/// An in-process transport that passes each message directly to its recipient.
///
/// It also supports [requests](Cluster::request). Any non-empty string can serve as a member's
/// address.
///
/// ```
/// # use little_raft::cluster::MemoryCluster;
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

#[derive(Default)]
struct Hub {
    /// Incremented on every change, so that links can cache their routes.
    version: AtomicU64,
    links: Mutex<Links>,
}

#[derive(Default)]
struct Links {
    /// The started links by id and start number. If an id has several, the newest one receives.
    inboxes: BTreeMap<(ReplicaId, u64), Inbox>,
    /// The replica at each address. A replica registers only its own address, so that a peer with
    /// an outdated membership cannot overwrite the mapping.
    addresses: BTreeMap<String, ReplicaId>,
    cut: BTreeSet<(ReplicaId, ReplicaId)>,
}

impl MemoryCluster {
    /// Creates a network with no replicas.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the transport for the replica `id`. For a [`Client`](crate::Client), use an id that
    /// no replica has, such as 0.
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
            let others = links.inboxes.keys().filter(|(other, _)| *other != id);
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
    inboxes: BTreeMap<ReplicaId, Inbox>,
    version: u64,
}

impl MemoryLink {
    fn routes(&self) -> MutexGuard<'_, Routes> {
        let mut routes = self.routes.lock().unwrap_or_else(PoisonError::into_inner);
        if routes.version != self.hub.version() {
            let links = self.hub.links();
            let inboxes = links.inboxes.iter();
            routes.inboxes = BTreeMap::new();
            routes
                .inboxes
                .extend(inboxes.map(|((to, _), inbox)| (*to, inbox.clone())));
            routes
                .inboxes
                .retain(|to, _| !links.cut.contains(&(self.id, *to)));
            routes.version = self.hub.version();
        }
        routes
    }
}

impl Cluster for MemoryLink {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.hub.change(|links| {
            let number = *self.number.insert(self.hub.version());
            links.inboxes.insert((self.id, number), inbox);
        });
        Ok(())
    }

    fn send(&self, to: ReplicaId, message: Box<Message>) {
        if let Some(inbox) = self.routes().inboxes.get(&to) {
            inbox.deliver(message);
        }
    }

    fn members_changed(&self, members: &[Member]) {
        let is_own = |member: &&Member| member.id == self.id && !member.address.is_empty();
        if let Some(own) = members.iter().find(is_own) {
            let addresses = &mut self.hub.links().addresses;
            addresses.retain(|_, id| *id != self.id);
            addresses.insert(own.address.clone(), self.id);
        }
    }

    fn max_message_bytes(&self) -> usize {
        4 << 20
    }

    fn request(&self, address: &str, request: Bytes, timeout: Duration) -> io::Result<Bytes> {
        let to = self.hub.links().addresses.get(address).copied();
        let route = to.and_then(|to| Some((to, self.routes().inboxes.get(&to)?.clone())));
        let (to, inbox) = route.ok_or(ErrorKind::ConnectionRefused)?;
        // The replica responds on a separate thread, so that the caller can time out.
        let (sender, receiver) = mpsc::channel();
        let thread = thread::Builder::new().name("raft-respond".into());
        thread.spawn(move || sender.send(inbox.respond(request)))?;
        let response = receiver.recv_timeout(timeout).ok();
        let is_cut = self.hub.links().cut.contains(&(to, self.id));
        Ok(response.filter(|_| !is_cut).ok_or(ErrorKind::TimedOut)?)
    }
}

impl Drop for MemoryLink {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.hub.change(|links| {
                links.inboxes.remove(&(self.id, number));
            });
        }
    }
}
