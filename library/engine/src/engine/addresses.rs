//! Connects the address book to the messages, the membership and the observer.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use littleraft_core::message::{Body, Ping};
use littleraft_core::{Member, Message, Now, ReplicaId, State};

use super::Engine;
use crate::addresses::is_valid;
use crate::error::Rejected;
use crate::event::Event;
use crate::pending::Responder;
use crate::raw::RawStateMachine;
use crate::requests::changes::ChangeRequest;
use crate::{after, is_due};

/// The time for which a warning about a peer is not repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of warnings per interval.
const WARNINGS_MAX: usize = 16;
/// The number of missing members above which a ping is invalid.
const MISSING_MAX: usize = 1024;

impl<M: RawStateMachine> Engine<M> {
    /// Sets the address that this replica advertises instead of its recorded one, and the members
    /// that it contacts until it has a membership. Call it before the first input.
    pub fn configure_addresses(&mut self, now: Now, own: Option<String>, members: &[Member]) {
        if let Some(address) = own.clone() {
            let id = self.raft.config().id;
            self.address_changes.found(now, &self.raft, id, address);
        }
        self.addresses.advertised = own;
        self.addresses.set_members(now.monotonic, members);
    }

    /// Returns the address to which `message` must be sent. If there is none, drop the message.
    pub fn destination(&self, message: &Message) -> Option<Cow<'_, str>> {
        self.addresses.destination(message)
    }

    /// Returns the current address of each known replica.
    pub fn routes(&self) -> impl Iterator<Item = (ReplicaId, &Arc<str>)> {
        self.addresses.routes()
    }

    /// Returns the last messages of an engine that stops. A leader notifies the members, so that
    /// they need not wait for an election timeout.
    pub fn stop_notices(&self) -> impl Iterator<Item = Box<Message>> {
        let (raft, id) = (&self.raft, self.raft.config().id);
        let members = raft.membership().members.iter();
        members
            .filter(move |member| raft.state() == State::Leader && member.id != id)
            .map(|member| raft.message(member.id, Body::Stopped))
    }

    /// Adopts the latest membership, and sends the pings that are due.
    pub(super) fn update_addresses(&mut self, now: Now) {
        let members = &self.raft.membership().members;
        self.addresses.set_members(now.monotonic, members);
        if is_due(self.addresses.deadline(), now) {
            let timeout = self.effective_timeout_nanos();
            let pings = self.addresses.begin_round(now.monotonic, timeout);
            let message = |(to, ping)| self.raft.message(to, Body::Ping(Box::new(ping)));
            // The recipient may need the ping in order to reply to the other messages.
            self.outputs
                .messages
                .splice(..0, pings.into_iter().map(message));
        }
    }

    pub(super) fn handle_ping(&mut self, now: Now, message: &Message, ping: &Ping) {
        if !is_valid(&ping.source) || !is_valid(&ping.target) || ping.missing.len() > MISSING_MAX {
            return;
        }
        if let Some(reason) = self.cluster_mismatch(message) {
            if message.to == self.raft.config().id {
                self.outputs.foreign_peers.push(ping.source.clone());
            }
            // Each new source costs the transport a connection, so they share the warnings' limit.
            if self.warn_about_peer(now, message.from, &ping.source, &reason) {
                self.send_pong(message.from, ping.clone(), Vec::new());
            }
            return;
        }
        let found = self
            .addresses
            .handle_ping(now.monotonic, message.from, ping);
        // The sender's own address is wrong if a wrong one was recorded for it.
        let confirmed = self.addresses.confirmed(message.from);
        if let Some(source) = confirmed
            .filter(|at| **at != ping.source)
            .map(str::to_owned)
        {
            self.send_pong(
                message.from,
                Ping {
                    source,
                    ..ping.clone()
                },
                found.clone(),
            );
        }
        self.send_pong(message.from, ping.clone(), found);
    }

    fn send_pong(&mut self, to: ReplicaId, ping: Ping, found: Vec<(ReplicaId, String)>) {
        let pong = self.raft.message(to, Body::Pong(Box::new(ping), found));
        self.outputs.messages.push(pong);
    }

    pub(super) fn handle_pong(
        &mut self,
        now: Now,
        message: &Message,
        target: &str,
        found: &[(ReplicaId, String)],
    ) {
        if !is_valid(target) {
            return;
        }
        let (from, mismatch) = (message.from, self.cluster_mismatch(message));
        let peer = mismatch.is_none().then_some(from);
        self.addresses.handle_pong(now.monotonic, peer, target);
        if let Some(by) = self
            .addresses
            .member_at(target)
            .filter(|id| Some(*id) != peer)
        {
            let reason = mismatch.unwrap_or_else(|| {
                format!("found replica {from} at this address instead; correct the address")
            });
            self.warn_about_peer(now, by, target, &reason);
            let reason = reason.into();
            self.rejected(Rejected { by, reason });
        }
        let Some(peer) = peer else { return };
        for (id, address) in found {
            self.addresses.report(now.monotonic, *id, address);
        }
        if self.addresses.route(peer).is_some_and(|at| **at == *target) {
            self.address_changes
                .found(now, &self.raft, peer, target.into());
            self.events.add(Event::Reconnected(peer));
        }
    }

    fn cluster_mismatch(&self, message: &Message) -> Option<String> {
        let (ours, theirs) = (self.raft.config().cluster, message.cluster);
        (ours != theirs).then(|| {
            format!(
                "it belongs to cluster {theirs:016x}, this replica to {ours:016x}; compare the \
                 initial members, witnesses and token on both sides; a replica that bootstrapped \
                 its own cluster instead of joining must join with a new data directory"
            )
        })
    }

    /// Reports a misconfigured peer once per interval. Returns `false` if there are too many.
    fn warn_about_peer(&mut self, now: Now, id: ReplicaId, address: &str, reason: &str) -> bool {
        let text = format!("cannot use replica {id} at {address}: {reason}");
        let warnings = &mut self.peer_warnings;
        warnings.retain(|_, expires_at| now.monotonic < *expires_at);
        if warnings.len() < WARNINGS_MAX && !warnings.contains_key(&text) {
            warnings.insert(text.clone(), after(now, WARNING_INTERVAL));
            self.events.add(Event::Warning(text.clone()));
        }
        warnings.contains_key(&text)
    }

    /// Proposes to record the addresses of the members that have moved.
    pub(super) fn record_address_changes(&mut self, now: Now) {
        let changes = self.address_changes.changes(now, &self.raft);
        if changes.is_empty() {
            return;
        }
        let (answer, _nobody_waits) = Responder::new();
        let request = ChangeRequest {
            changes,
            // Several followers may propose the leader's address.
            if_version: Some(self.raft.membership().version),
            timeout: self.config.timeout,
            awaits_voters: false,
            answer,
        };
        self.change_members(now, request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EngineInput;
    use crate::tests::{START, engine, heartbeat};

    const ELECTION: Duration = Duration::from_secs(1);

    fn ping(source: &str) -> Box<Ping> {
        Box::new(Ping {
            source: source.into(),
            target: "a".into(),
            missing: Vec::new(),
        })
    }

    /// Returns the addresses to which a replica replies.
    fn replies(messages: impl IntoIterator<Item = Message>) -> Vec<String> {
        let mut engine = engine(ELECTION);
        engine.configure_addresses(START, None, &[Member::voter(2, "b")]);
        for message in messages {
            engine.step(START, EngineInput::message(message.into()));
        }
        let messages = engine.take_outputs(START).messages.into_iter();
        let pongs = messages.filter(|message| matches!(message.body, Body::Pong(..)));
        pongs
            .map(|pong| engine.destination(&pong).unwrap().into())
            .collect()
    }

    #[test]
    fn replies_to_other_clusters_are_limited() {
        let foreign = |port: u32| Message {
            cluster: !heartbeat().cluster,
            body: Body::Ping(ping(&format!("host:{port}"))),
            ..heartbeat()
        };
        assert_eq!(replies((0..100).map(foreign)).len(), WARNINGS_MAX);
    }

    #[test]
    fn peer_with_a_wrong_own_address_receives_a_reply() {
        let mut own = ping("a");
        own.target = "b".into();
        let bodies = [Body::Pong(own, Vec::new()), Body::Ping(ping("wrong"))];
        let messages = bodies.map(|body| Message {
            body,
            ..heartbeat()
        });
        assert_eq!(replies(messages), ["b", "wrong"]);
    }

    #[test]
    fn leader_of_another_cluster_does_not_set_the_time() {
        let mut engine = engine(ELECTION);
        engine.step(START, EngineInput::message(heartbeat().into()));
        let before = engine.time_ahead();
        let append = littleraft_core::message::AppendEntries {
            stamp: Default::default(),
            prev: Default::default(),
            committed: 0,
            compact_to: 0,
            entries: [].into(),
            time: 1 << 62,
            acknowledged: None,
        };
        let (cluster, body) = (!heartbeat().cluster, Body::AppendEntries(append));
        engine.step(
            START,
            EngineInput::message(
                Message {
                    cluster,
                    body,
                    ..heartbeat()
                }
                .into(),
            ),
        );
        assert_eq!(engine.time_ahead(), before);
    }
}
