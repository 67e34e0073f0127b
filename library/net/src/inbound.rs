//! The accepted connections: those in their handshake, and those of known peers.

use std::collections::BTreeMap;
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Mutex};

use little_raft_core::ReplicaId;
use little_raft_core::message::Class;

use crate::Hello;
use crate::shared::lock;

/// The most connections of one peer and class through which no message has come. One more closes the oldest. A peer makes a few
/// beside each other while it gets no answer.
const UNUSED_MAX: usize = 32;

/// The accepted connections, numbered in the order in which they got their threads.
#[derive(Default)]
pub(crate) struct Inbound {
    connections: Mutex<BTreeMap<u64, Connection>>,
}

struct Connection {
    stream: Arc<TcpStream>,
    /// Whether the dialer has said what it wants.
    has_greeted: bool,
    /// The peer and class of the connection, if it is a peer's.
    sender: Option<(ReplicaId, Class)>,
    /// The start of that peer.
    boot: u64,
    /// Whether a message has come through it.
    is_used: bool,
}

impl Inbound {
    /// Registers a connection that gets a thread.
    pub(crate) fn begin(&self, number: u64, stream: Arc<TcpStream>) {
        let connection = Connection {
            stream,
            has_greeted: false,
            sender: None,
            boot: 0,
            is_used: false,
        };
        lock(&self.connections).insert(number, connection);
    }

    /// Notes that a dialer which is no peer has said what it wants. Returns how many such connections there are.
    pub(crate) fn greeted_by_unknown_peer(&self, number: u64) -> usize {
        let mut connections = lock(&self.connections);
        if let Some(connection) = connections.get_mut(&number) {
            connection.has_greeted = true;
        }
        let unknown = connections.values();
        let unknown = unknown.filter(|one| one.has_greeted && one.sender.is_none());
        unknown.count()
    }

    /// Notes that a peer's handshake is done.
    ///
    /// There may be a connection of a later start. Then two replicas run with copies of one data directory. Returns the address of
    /// the other one.
    pub(crate) fn handshake_done(&self, number: u64, peer: &Hello, class: Class) -> Option<String> {
        let mut connections = lock(&self.connections);
        let sender = Some((peer.replica, class));
        let same = connections.values().filter(|one| one.sender == sender);
        let later = same.filter(|one| one.boot > peer.boot);
        let mut others = later.filter_map(|one| one.stream.peer_addr().ok());
        let other = others.next().map(|address| address.to_string());
        if let Some(connection) = connections.get_mut(&number) {
            (connection.sender, connection.boot) = (sender, peer.boot);
            connection.has_greeted = true;
        }
        let same = connections.values().filter(|one| one.sender == sender);
        let unused = same.filter(|one| !one.is_used);
        unused.rev().skip(UNUSED_MAX).for_each(close);
        other
    }

    /// Notes that the first message has come through a peer's connection. Closes its older ones of the same class: the peer would not
    /// use this one if it still had them. Before that, it may have dialed several times, and use any of these connections.
    ///
    /// A connection of a later start stays: two replicas with copies of one data directory would close each other's for ever.
    pub(crate) fn is_used(&self, number: u64) {
        let mut connections = lock(&self.connections);
        let Some(used) = connections.get_mut(&number) else {
            return;
        };
        used.is_used = true;
        let (sender, boot) = (used.sender, used.boot);
        let older = connections.range(..number).map(|(_, one)| one);
        let replaced = older.filter(|one| one.sender == sender && one.boot <= boot);
        replaced.for_each(close);
    }

    pub(crate) fn ended(&self, number: u64) {
        lock(&self.connections).remove(&number);
    }

    /// Returns whether this peer has a connection to this replica.
    pub(crate) fn has_connection_from(&self, peer: ReplicaId) -> bool {
        let connections = lock(&self.connections);
        let mut senders = connections.values().filter_map(|one| one.sender);
        senders.any(|(sender, _)| sender == peer)
    }

    pub(crate) fn close_peer(&self, peer: ReplicaId) {
        lock(&self.connections)
            .values()
            .filter(|one| one.sender.is_some_and(|(sender, _)| sender == peer))
            .for_each(close);
    }

    pub(crate) fn close_all(&self) {
        lock(&self.connections).values().for_each(close);
    }
}

/// Closes a connection. Its reader thread notices the end and removes it from the list.
fn close(connection: &Connection) {
    let _ = connection.stream.shutdown(Shutdown::Both);
}
