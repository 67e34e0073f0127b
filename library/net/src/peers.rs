//! The addresses that this endpoint sends to. Their links are opened on first use, and closed once
//! they are idle.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use littleraft_core::message::MessageClass;

use crate::link::Link;
use crate::shared::Shared;
use crate::writer;

/// The number of [sweeps](Shared::close_idle) per idle timeout.
pub(crate) const SWEEPS: u32 = 10;

/// The links to one address.
pub(crate) struct Peer {
    /// One link for each class.
    links: [Arc<Link>; 3],
    /// The number of sweeps since the last message.
    idle_sweeps: AtomicU32,
}

impl Peer {
    fn link(&self, class: MessageClass) -> &Arc<Link> {
        &self.links[class as usize]
    }

    pub(crate) fn for_each_link(&self, action: impl Fn(&Link)) {
        self.links.iter().for_each(|link| action(link));
    }
}

impl Shared {
    /// Returns the link for a message. Fails at the limit of peers, or if the system is out of
    /// threads or file descriptors.
    pub(crate) fn link(
        self: &Arc<Self>,
        address: &str,
        class: MessageClass,
    ) -> io::Result<Arc<Link>> {
        // `stop` also takes this lock, so no thread can start after it has run.
        let peers = self.peers.read();
        if self.is_stopping() {
            return Err(io::ErrorKind::NotConnected.into());
        }
        let Some(peer) = peers.get(address) else {
            drop(peers);
            self.add_peer(address)?;
            return self.link(address, class);
        };
        peer.idle_sweeps.store(0, Ordering::Relaxed);
        // A new leader must not wait for a connection, whereas most peers never need a snapshot.
        for class in [MessageClass::Urgent, MessageClass::Bulk, class] {
            if !peer.link(class).has_writer.load(Ordering::Relaxed) {
                self.spawn_writer(peer.link(class))?;
            }
        }
        Ok(Arc::clone(peer.link(class)))
    }

    /// Closes the links to the addresses that have not been used for the idle timeout.
    pub(crate) fn close_idle(&self) {
        let mut peers = self.peers.write();
        peers.retain(|_, peer| {
            let is_idle = peer.idle_sweeps.fetch_add(1, Ordering::Relaxed) >= SWEEPS;
            if is_idle {
                peer.for_each_link(Link::stop);
            }
            !is_idle
        });
    }

    /// Lets all disconnected links skip their backoff, because an endpoint has started or stopped.
    pub(crate) fn dial_now(&self) {
        let peers = self.peers.read();
        peers.values().for_each(|peer| peer.for_each_link(Link::dial_now));
    }

    fn add_peer(&self, address: &str) -> io::Result<()> {
        let open = |class| Link::new(address, class, self.options.max_queue_bytes).map(Arc::new);
        let peer = Peer {
            links: [
                open(MessageClass::Urgent)?,
                open(MessageClass::Bulk)?,
                open(MessageClass::Snapshot)?,
            ],
            idle_sweeps: AtomicU32::new(0),
        };
        let mut peers = self.peers.write();
        let limit = self.options.max_peers;
        if peers.len() >= limit {
            return Err(io::Error::other(format!("too many peers (limit: {limit})")));
        }
        peers.entry(address.into()).or_insert(peer);
        Ok(())
    }

    fn spawn_writer(self: &Arc<Self>, link: &Arc<Link>) -> io::Result<()> {
        if link.has_writer.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        let thread_link = Arc::clone(link);
        self.spawn("little-raft-write", move |shared| writer::run(&thread_link, shared))
            .inspect_err(|_| link.has_writer.store(false, Ordering::Relaxed))
    }
}
