//! Tracks accepted connections during and after their handshake.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use littleraft_core::message::MessageClass;

use crate::hello::EndpointId;
use crate::shared::lock;
use crate::stream::Stream;

/// The accepted connections, numbered in the order in which their threads were spawned.
#[derive(Default)]
pub(crate) struct Inbound {
    connections: Mutex<BTreeMap<u64, Connection>>,
}

struct Connection {
    stream: Arc<Stream>,
    /// The peer and message class, once the greeting has been received.
    sender: Option<(EndpointId, MessageClass)>,
    /// Whether the connection has carried a message.
    is_used: bool,
}

impl Inbound {
    /// Registers a connection before its thread is spawned.
    pub(crate) fn begin(&self, number: u64, stream: Arc<Stream>) {
        let connection = Connection {
            stream,
            sender: None,
            is_used: false,
        };
        lock(&self.connections).insert(number, connection);
    }

    /// Records a connection's greeting. Above `limit` established connections, closes the oldest
    /// one that has carried no message, which may be this one.
    pub(crate) fn add_peer(&self, number: u64, sender: (EndpointId, MessageClass), limit: usize) {
        let mut connections = lock(&self.connections);
        if let Some(connection) = connections.get_mut(&number) {
            connection.sender = Some(sender);
        }
        let peers = connections.values().filter(|one| one.sender.is_some());
        let excess = peers.clone().count().saturating_sub(limit);
        peers
            .filter(|one| !one.is_used)
            .take(excess)
            .for_each(close);
    }

    /// Records the first message on a peer's connection and closes its older connections of the
    /// same class, which the peer has evidently abandoned. They cannot be closed earlier, because
    /// the peer may have dialed several times and can choose any of the connections.
    pub(crate) fn is_used(&self, number: u64) {
        let mut connections = lock(&self.connections);
        let Some(used) = connections.get_mut(&number) else {
            return;
        };
        used.is_used = true;
        let sender = used.sender;
        let older = connections.range(..number).map(|(_, one)| one);
        let replaced = older.filter(|one| one.sender == sender);
        replaced.for_each(close);
    }

    pub(crate) fn ended(&self, number: u64) {
        lock(&self.connections).remove(&number);
    }

    /// Returns whether `peer` has an inbound connection. One for snapshots does not count, because
    /// the peer may have abandoned it without replacing it.
    pub(crate) fn has_connection_from(&self, peer: EndpointId) -> bool {
        let connections = lock(&self.connections);
        let mut senders = connections.values().filter_map(|one| one.sender);
        senders.any(|(sender, class)| sender == peer && class != MessageClass::Snapshot)
    }

    pub(crate) fn close_all(&self) {
        lock(&self.connections).values().for_each(close);
    }
}

/// Closes a connection. Its reader thread detects this and unregisters it.
fn close(connection: &Connection) {
    connection.stream.shutdown();
}
