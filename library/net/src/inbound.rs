//! Tracks accepted connections during and after their handshake.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use little_raft_core::ReplicaId;
use little_raft_core::message::Class;

use crate::Hello;
use crate::shared::lock;
use crate::stream::Stream;

/// The maximum number of connections per peer and class that have not carried a message yet.
/// Exceeding it closes the oldest. A peer opens several connections concurrently while it receives
/// no answer.
const UNUSED_MAX: usize = 32;

/// The accepted connections, numbered in the order in which their threads were spawned.
#[derive(Default)]
pub(crate) struct Inbound {
    connections: Mutex<BTreeMap<u64, Connection>>,
}

struct Connection {
    stream: Arc<Stream>,
    /// Whether the greeting has been received.
    has_greeted: bool,
    /// The peer and message class, if this is a peer connection.
    sender: Option<(ReplicaId, Class)>,
    /// The peer's incarnation number.
    incarnation: u64,
    /// Whether the connection has carried a message.
    is_used: bool,
}

impl Inbound {
    /// Registers a connection before its thread is spawned.
    pub(crate) fn begin(&self, number: u64, stream: Arc<Stream>) {
        let connection = Connection {
            stream,
            has_greeted: false,
            sender: None,
            incarnation: 0,
            is_used: false,
        };
        lock(&self.connections).insert(number, connection);
    }

    /// Records a greeting from a dialer that is not a peer. Returns the number of such connections.
    pub(crate) fn greeted_by_unknown_peer(&self, number: u64) -> usize {
        let mut connections = lock(&self.connections);
        if let Some(connection) = connections.get_mut(&number) {
            connection.has_greeted = true;
        }
        let unknown = connections.values();
        let unknown = unknown.filter(|one| one.has_greeted && one.sender.is_none());
        unknown.count()
    }

    /// Records that a peer has completed its handshake.
    ///
    /// If a later incarnation of the peer is already connected, two replicas are running on copies
    /// of the same data directory, and the address of the other one is returned.
    pub(crate) fn handshake_done(&self, number: u64, peer: &Hello, class: Class) -> Option<String> {
        let mut connections = lock(&self.connections);
        let sender = Some((peer.replica, class));
        let same = connections.values().filter(|one| one.sender == sender);
        let later = same.filter(|one| one.incarnation > peer.incarnation);
        let mut others = later.filter_map(|one| one.stream.peer_addr());
        let other = others.next().map(|address| address.to_string());
        if let Some(connection) = connections.get_mut(&number) {
            (connection.sender, connection.incarnation) = (sender, peer.incarnation);
            connection.has_greeted = true;
        }
        let same = connections.values().filter(|one| one.sender == sender);
        let unused = same.filter(|one| !one.is_used);
        unused.rev().skip(UNUSED_MAX).for_each(close);
        other
    }

    /// Records the first message on a peer's connection and closes its older connections of the
    /// same class, which the peer has evidently abandoned. They cannot be closed earlier, because
    /// the peer may have dialed several times and can choose any of the connections.
    ///
    /// Connections from a later incarnation stay open. Otherwise, two replicas running on copies of
    /// the same data directory would close each other's connections indefinitely.
    pub(crate) fn is_used(&self, number: u64) {
        let mut connections = lock(&self.connections);
        let Some(used) = connections.get_mut(&number) else {
            return;
        };
        used.is_used = true;
        let (sender, incarnation) = (used.sender, used.incarnation);
        let older = connections.range(..number).map(|(_, one)| one);
        let replaced = older.filter(|one| one.sender == sender && one.incarnation <= incarnation);
        replaced.for_each(close);
    }

    pub(crate) fn ended(&self, number: u64) {
        lock(&self.connections).remove(&number);
    }

    /// Returns whether `peer` has an inbound connection. One for snapshots does not count, because
    /// the peer may have abandoned it without replacing it.
    pub(crate) fn has_connection_from(&self, peer: ReplicaId) -> bool {
        let connections = lock(&self.connections);
        let mut senders = connections.values().filter_map(|one| one.sender);
        senders.any(|(sender, class)| sender == peer && class != Class::Snapshot)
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

/// Closes a connection. Its reader thread detects this and unregisters it.
fn close(connection: &Connection) {
    connection.stream.shutdown();
}
