//! Tracks accepted connections during and after their handshake.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;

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
    /// Whether the greeting has been received.
    has_greeted: bool,
    /// The peer and message class, if this is a peer connection.
    sender: Option<(EndpointId, MessageClass)>,
    /// Whether the connection has carried a message.
    is_used: bool,
    /// When a connection for requests sent its last response, unless it has a new request.
    idle_since: Option<Instant>,
}

impl Inbound {
    /// Registers a connection before its thread is spawned.
    pub(crate) fn begin(&self, number: u64, stream: Arc<Stream>) {
        let connection = Connection {
            stream,
            has_greeted: false,
            sender: None,
            is_used: false,
            idle_since: None,
        };
        lock(&self.connections).insert(number, connection);
    }

    /// Records the greeting of a connection for requests. Above `limit` such connections, closes
    /// the one that has been idle for the longest time, and returns `false` if none is idle.
    pub(crate) fn add_caller(&self, number: u64, limit: usize) -> bool {
        let mut connections = lock(&self.connections);
        if let Some(connection) = connections.get_mut(&number) {
            connection.has_greeted = true;
        }
        let callers = connections
            .values()
            .filter(|one| one.has_greeted && one.sender.is_none());
        if callers.count() <= limit {
            return true;
        }
        let idle = connections
            .iter()
            .filter_map(|(number, one)| Some((one.idle_since?, *number)));
        let oldest = idle
            .min()
            .and_then(|(_, number)| connections.remove(&number));
        oldest.inspect(close).is_some()
    }

    /// Records whether a connection for requests is waiting for its next request.
    pub(crate) fn set_idle(&self, number: u64, is_idle: bool) {
        if let Some(connection) = lock(&self.connections).get_mut(&number) {
            connection.idle_since = is_idle.then(Instant::now);
        }
    }

    /// Records the greeting of a connection for messages. Above `limit` such connections, closes the
    /// oldest one that has carried no message, which may be this one.
    pub(crate) fn add_peer(&self, number: u64, sender: (EndpointId, MessageClass), limit: usize) {
        let mut connections = lock(&self.connections);
        if let Some(connection) = connections.get_mut(&number) {
            (connection.sender, connection.has_greeted) = (Some(sender), true);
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
