//! The peers that this replica sends to: known members and guests.
//!
//! A *guest* is a replica that claims to be a member but is not in this replica's view of the
//! membership. It may have been added while this replica was offline. It may even be the leader, in
//! which case it is the only source of the membership change. Its connections are therefore
//! accepted, and replies are sent to its advertised address. The core decides whether to process
//! its messages.
//!
//! A removed member also becomes a guest, because it may still need to learn of its removal. A
//! guest is dropped when it becomes unreachable.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::thread;

use little_raft_core::ReplicaId;
use little_raft_core::message::Class;

use crate::hello::Greeting;
use crate::link::Link;
use crate::shared::{Peer, Shared, lock};
use crate::{Report, writer};

/// The maximum number of guests. Adding another evicts the oldest.
const GUESTS_MAX: usize = 8;

/// Methods that change the set of peers hold the `guests` lock throughout. This ensures that none
/// of a guest's connections is accepted before replies can be sent to it, and that a member is
/// never evicted as a guest.
impl Shared {
    /// Adds a member or updates its address.
    pub(crate) fn set_member(self: &Arc<Self>, id: ReplicaId, address: &str) -> io::Result<()> {
        let mut guests = lock(&self.guests);
        guests.retain(|guest| *guest != id);
        let is_new = lock(&self.addresses).record(id, address);
        match self.peer(id) {
            Some(peer) if is_new => peer.each(|link| link.redial_at(address)),
            Some(_) => {}
            None => self.add_peer(id)?,
        }
        Ok(())
    }

    /// Stores the address that a peer advertises in its greeting.
    pub(crate) fn record_address(&self, greeting: &Greeting) {
        if self.peer(greeting.who.replica).is_some() {
            lock(&self.addresses).record_address(report_in(greeting));
        }
    }

    /// Stores the address reports relayed by another replica, and immediately dials disconnected
    /// peers whose address changed.
    pub(crate) fn record_addresses(&self, moved: Vec<Report>) {
        for report in moved {
            let Some(peer) = self.peer(report.replica) else {
                continue;
            };
            let is_news = lock(&self.addresses).record_address(report);
            if is_news {
                peer.each(Link::dial_now);
            }
        }
    }

    /// Adds a guest unless it is already a peer.
    pub(crate) fn set_guest(self: &Arc<Self>, greeting: &Greeting) -> io::Result<()> {
        let id = greeting.who.replica;
        let mut guests = lock(&self.guests);
        if id == self.me.replica || self.peer(id).is_some() {
            return Ok(());
        }
        lock(&self.addresses).record_address(report_in(greeting));
        self.add_peer(id)?;
        self.add_guest(&mut guests, id);
        Ok(())
    }

    /// Turns a member into a guest.
    pub(crate) fn remove_member(&self, id: ReplicaId) {
        let mut guests = lock(&self.guests);
        if self.peer(id).is_some() && !guests.contains(&id) {
            self.add_guest(&mut guests, id);
        }
    }

    fn add_guest(&self, guests: &mut VecDeque<ReplicaId>, id: ReplicaId) {
        guests.push_back(id);
        if guests.len() > GUESTS_MAX {
            if let Some(oldest) = guests.pop_front() {
                self.remove_peer(oldest);
            }
        }
    }

    /// Removes an unreachable guest unless it still has an inbound connection.
    pub(crate) fn remove_lost_guest(&self, id: ReplicaId) {
        let mut guests = lock(&self.guests);
        if guests.contains(&id) && !self.inbound.has_connection_from(id) {
            guests.retain(|guest| *guest != id);
            self.remove_peer(id);
        }
    }

    fn add_peer(self: &Arc<Self>, id: ReplicaId) -> io::Result<()> {
        if id == self.me.replica {
            return Ok(());
        }
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        // `stop` also takes this lock, so no peer can be added after it has run.
        if self.is_stopping() {
            return Ok(());
        }
        let open = |class| self.open(id, class);
        let peer = Peer {
            urgent: open(Class::Urgent)?,
            bulk: open(Class::Bulk)?,
            snapshots: open(Class::Snapshot)?,
        };
        for link in [&peer.urgent, &peer.bulk] {
            if let Err(error) = self.spawn_writer(link) {
                peer.each(Link::stop);
                return Err(error);
            }
        }
        peers.insert(id, peer);
        Ok(())
    }

    /// Removes a peer and closes its connections.
    fn remove_peer(&self, id: ReplicaId) {
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(peer) = peers.remove(&id) {
            peer.each(Link::stop);
        }
        drop(peers);
        lock(&self.addresses).forget(id);
        self.inbound.close_peer(id);
    }

    fn open(&self, id: ReplicaId, class: Class) -> io::Result<Arc<Link>> {
        let queue = self.options.max_queue_bytes;
        Link::new(id, class, queue).map(Arc::new)
    }

    /// Starts the writer of a snapshot link on its first use, because most peers never need it.
    pub(crate) fn ensure_snapshot_writer(self: &Arc<Self>, peer: &Peer) -> io::Result<()> {
        // `stop` also takes this lock, so no thread can start after it has run.
        let _peers = self.peers();
        if self.is_stopping() {
            return Ok(());
        }
        self.spawn_writer(&peer.snapshots)
    }

    fn spawn_writer(self: &Arc<Self>, link: &Arc<Link>) -> io::Result<()> {
        if link.has_writer.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        let (shared, own) = (Arc::clone(self), Arc::clone(link));
        let thread = thread::Builder::new()
            .name("little-raft-write".into())
            .spawn(move || writer::run(&own, &shared))
            .inspect_err(|_| link.has_writer.store(false, Ordering::Relaxed))?;
        lock(&self.threads).push(thread);
        Ok(())
    }
}

fn report_in(greeting: &Greeting) -> Report {
    Report {
        replica: greeting.who.replica,
        incarnation: greeting.who.incarnation,
        address: greeting.address.clone(),
    }
}
