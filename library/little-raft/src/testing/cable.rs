//! The cable of a replica, which a test can pull.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[cfg(feature = "net")]
use bytes::Bytes;
use little_raft_core::{Member, Message, ReplicaId};

use crate::cluster::{Cluster, Deliver, Inbox};
use crate::error::Refused;
use crate::event::Event;

/// The cable between a replica and its group: [`Builder::cable`](crate::Builder::cable) connects it. While it's pulled, every message
/// to and from the replica is lost. Clients still reach the replica.
#[derive(Clone, Debug, Default)]
pub struct Cable {
    is_pulled: Arc<AtomicBool>,
}

impl Cable {
    /// Cuts the replica off from its group.
    pub fn pull(&self) {
        self.is_pulled.store(true, Ordering::Relaxed);
    }

    /// Connects the replica again.
    pub fn plug_in(&self) {
        self.is_pulled.store(false, Ordering::Relaxed);
    }

    /// Whether the replica is cut off.
    pub fn is_pulled(&self) -> bool {
        self.is_pulled.load(Ordering::Relaxed)
    }

    /// Returns the same cluster at the end of this cable.
    pub(crate) fn to(self, cluster: Box<dyn Cluster>) -> Box<dyn Cluster> {
        Box::new(Distant {
            cable: self,
            cluster,
        })
    }
}

/// A cluster at the end of a cable.
struct Distant {
    cable: Cable,
    cluster: Box<dyn Cluster>,
}

impl Cluster for Distant {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        let cable = self.cable.clone();
        self.cluster
            .start(Inbox::new(Arc::new(Near { cable, inbox })))
    }

    fn send(&mut self, to: ReplicaId, message: Box<Message>) {
        if !self.cable.is_pulled() {
            self.cluster.send(to, message);
        }
    }

    fn members_changed(&mut self, members: &[Member]) {
        self.cluster.members_changed(members);
    }

    fn max_message_bytes(&self) -> usize {
        self.cluster.max_message_bytes()
    }
}

/// The replica's end of a cable.
struct Near {
    cable: Cable,
    inbox: Inbox,
}

impl Deliver for Near {
    fn message(&self, message: Box<Message>) {
        if !self.cable.is_pulled() {
            self.inbox.deliver(message);
        }
    }

    fn unreachable(&self, peer: ReplicaId) {
        self.inbox.unreachable(peer);
    }

    fn refused(&self, refused: Refused) {
        self.inbox.refused(refused.by, refused.reason);
    }

    #[cfg(feature = "net")]
    fn found(&self, id: ReplicaId, address: &str) {
        if !self.cable.is_pulled() {
            self.inbox.found(id, address);
        }
    }

    #[cfg(feature = "net")]
    fn join(&self, newcomer: &Member) -> Result<(), String> {
        match self.cable.is_pulled() {
            true => Err("this replica is cut off from its group".into()),
            false => self.inbox.join(newcomer),
        }
    }

    #[cfg(feature = "net")]
    fn call(&self, request: Bytes) -> Option<Bytes> {
        self.inbox.call(request)
    }

    fn tell(&self, event: &Event) {
        self.inbox.tell(event);
    }
}
