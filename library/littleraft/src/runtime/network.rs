//! Passes traffic between the transport, which uses addresses, and the engine, which uses ids.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::message::Body;
use littleraft_core::{Input, Message, ReplicaId};
use littleraft_engine::error::Rejected;
use littleraft_engine::event::Event;
use littleraft_engine::pending::{Pending, Responder};
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{ADDRESS_BYTES_MAX, Engine, EngineInput};

use super::stop::lock;
use super::{Invitation, Runtime, SharedCluster};
use crate::transport::{Deliver, Reply};

/// The maximum number of requests that are executed concurrently, each on a thread.
pub(super) const REQUESTS_MAX: usize = 256;

impl<M: RawStateMachine> Runtime<M> {
    /// Sends the engine's messages, and publishes its routes for [`acknowledge`](Self::acknowledge).
    pub(super) fn send_all(
        &self,
        cluster: &SharedCluster,
        engine: &Engine<M>,
        messages: impl IntoIterator<Item = Box<Message>>,
    ) {
        let mut routes = lock(&self.routes);
        if !engine.routes().eq(routes.iter().map(|(id, at)| (*id, at))) {
            *routes = engine.routes().map(|(id, at)| (id, at.clone())).collect();
        }
        drop(routes);
        for message in messages {
            if let Some(address) = engine.destination(&message) {
                self.send(cluster, &address, message);
            }
        }
    }

    pub(crate) fn use_transport(&self, cluster: &SharedCluster) {
        self.cluster.get_or_init(|| Arc::downgrade(cluster));
    }

    /// Sends a request to a member. Drops `reply` if the member or the transport is gone.
    pub(crate) fn request(&self, to: ReplicaId, request: Bytes, timeout: Duration, reply: Reply) {
        let cluster = self.cluster.get().and_then(Weak::upgrade);
        if let Some((cluster, address)) = cluster.zip(self.route(to)) {
            cluster.request(&address, request, timeout, reply);
        }
    }

    fn route(&self, to: ReplicaId) -> Option<Arc<str>> {
        Some(
            lock(&self.routes)
                .iter()
                .find(|(id, _)| *id == to)?
                .1
                .clone(),
        )
    }

    /// Sends an acknowledgment from the log thread.
    pub(super) fn acknowledge(&self, cluster: &SharedCluster, reply: Box<Message>) {
        if let Some(address) = self.route(reply.to) {
            self.send(cluster, &address, reply);
        }
    }

    fn send(&self, cluster: &SharedCluster, address: &str, message: Box<Message>) {
        if self.is_partitioned() {
            return;
        }
        if self.is_observed(message.to) {
            self.status.emit(&Event::Sent(message.to, message.bytes()));
        }
        cluster.send(address, message);
    }

    /// Traffic with unknown replicas is not reported, because a listener may keep state per id.
    fn is_observed(&self, peer: ReplicaId) -> bool {
        self.status.observer.has_listener() && self.route(peer).is_some()
    }

    /// Returns the replicas whose messages are sent to `address`.
    fn replicas_at(&self, address: &str) -> Vec<ReplicaId> {
        let routes = lock(&self.routes);
        let there = routes.iter().filter(|(_, at)| **at == *address);
        there.map(|(id, _)| *id).collect()
    }

    /// Queues an input from the transport, or drops it if the inbox is full. Raft tolerates lost
    /// messages, and the transport repeats its reports.
    fn offer(&self, input: EngineInput<M>, bytes: usize) {
        if !self.is_partitioned() {
            let _ = self.inbox.offer(input.into(), bytes);
        }
    }

    fn is_partitioned(&self) -> bool {
        #[cfg(feature = "testing")]
        return self.settings.partition.is_cut_off();
        #[cfg(not(feature = "testing"))]
        return false;
    }
}

impl<M: RawStateMachine> Deliver for Runtime<M> {
    fn deliver(&self, message: Box<Message>) {
        let bytes = message.bytes();
        if let (Body::Ping(ping), false) = (&message.body, self.is_partitioned()) {
            if ping.source.len() <= ADDRESS_BYTES_MAX {
                self.invite(Invitation::Ping(ping.source.clone()));
            }
        }
        if self.is_observed(message.from) {
            self.status.emit(&Event::Received(message.from, bytes));
        }
        self.offer(EngineInput::message(message), bytes);
    }

    /// An empty response means that the request was not executed.
    fn respond(&self, request: Bytes) -> Pending<Bytes, io::Error> {
        if let Some(handler) = self
            .request_handler
            .get()
            .filter(|_| self.status.is_running())
        {
            let (handler, bytes, (responder, pending)) =
                (handler.clone(), request.len(), Responder::new());
            let job = move || responder.send(Ok(handler(request).unwrap_or_default()));
            if self.requests.submit(bytes, Box::new(job)) {
                return pending;
            }
        }
        let (responder, pending) = Responder::new();
        responder.send(Ok(Bytes::new()));
        pending
    }

    fn unreachable(&self, address: &str, reason: Arc<str>) {
        for peer in self.replicas_at(address) {
            self.status.emit(&Event::Unreachable(peer));
            self.status.emit(&Event::Disconnected(peer, reason.clone()));
            self.offer(EngineInput::Raft(Input::Unreachable(peer)), 0);
        }
    }

    fn crashed(&self, address: &str) {
        for peer in self.replicas_at(address) {
            self.offer(EngineInput::Raft(Input::Crashed(peer)), 0);
        }
    }

    fn rejected(&self, address: &str, reason: Arc<str>) {
        for by in self.replicas_at(address) {
            let reason = reason.clone();
            self.offer(EngineInput::Rejected(Rejected { by, reason }), 0);
        }
    }
}
