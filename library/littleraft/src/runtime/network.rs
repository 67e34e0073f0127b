//! Passes traffic between the transport, which uses addresses, and the engine, which uses ids.

use std::sync::Arc;

use littleraft_core::{Input, MemberId, Message};
use littleraft_engine::error::Rejected;
use littleraft_engine::event::Event;
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{Engine, EngineInput};

use super::stop::lock;
use super::{Runtime, SharedCluster};
use crate::transport::Deliver;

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

    fn route(&self, to: MemberId) -> Option<Arc<str>> {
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

    pub(crate) fn send(&self, cluster: &SharedCluster, address: &str, message: Box<Message>) {
        if self.is_partitioned() {
            return;
        }
        if self.is_observed(message.to) {
            self.status
                .emit(&Event::Sent(message.to.replica, message.bytes()));
        }
        cluster.send(address, message);
    }

    /// Traffic with unknown replicas is not reported, because a listener may keep state per id.
    fn is_observed(&self, peer: MemberId) -> bool {
        self.status.observer.has_listener() && self.route(peer).is_some()
    }

    /// Returns the replicas whose messages are sent to `address`.
    fn replicas_at(&self, address: &str) -> Vec<MemberId> {
        let routes = lock(&self.routes);
        let there = routes.iter().filter(|(_, at)| **at == *address);
        there.map(|(id, _)| *id).collect()
    }

    /// Queues an input from the transport, or drops it if the inbox is full. Raft tolerates lost
    /// messages, and the transport repeats its reports.
    fn offer(&self, input: EngineInput<M>, bytes: usize) {
        if !self.is_partitioned() {
            let _ = self.inbox.offer(input, bytes);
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
        if self.is_observed(message.from) {
            self.status
                .emit(&Event::Received(message.from.replica, bytes));
        }
        self.offer(EngineInput::message(message), bytes);
    }

    fn unreachable(&self, address: &str, reason: Arc<str>) {
        *lock(&self.transport_error) = Some(format!("{address}: {reason}"));
        for peer in self.replicas_at(address) {
            self.status.emit(&Event::Unreachable(peer.replica));
            self.status
                .emit(&Event::Disconnected(peer.replica, reason.clone()));
            self.offer(EngineInput::Raft(Input::Unreachable(peer)), 0);
        }
    }

    fn crashed(&self, address: &str) {
        for peer in self.replicas_at(address) {
            self.offer(EngineInput::Raft(Input::Crashed(peer)), 0);
        }
    }

    fn rejected(&self, address: &str, reason: Arc<str>) {
        for peer in self.replicas_at(address) {
            let rejected = Rejected::new(peer.replica, reason.clone());
            self.offer(EngineInput::Rejected(rejected), 0);
        }
    }
}
