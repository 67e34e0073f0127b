//! Connects the address book to the messages, the membership and the observer.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use little_raft_core::message::{Body, Ping};
use little_raft_core::{Member, Message, Now, ReplicaId, State};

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
const WARNINGS_MAX: usize = 32;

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
        if !is_valid(&ping.source) || !is_valid(&ping.target) {
            return;
        }
        let found = if let Some(reason) = self.cluster_mismatch(message) {
            if message.to == self.raft.config().id {
                self.outputs.foreign_peers.push(ping.source.clone());
            }
            self.warn_about_peer(now, message.from, &ping.source, &reason);
            Vec::new()
        } else {
            self.addresses
                .handle_ping(now.monotonic, message.from, ping)
        };
        let pong = Body::Pong(Box::new(ping.clone()), found);
        self.outputs
            .messages
            .push(self.raft.message(message.from, pong));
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

    fn warn_about_peer(&mut self, now: Now, id: ReplicaId, address: &str, reason: &str) {
        let text = format!("cannot use replica {id} at {address}: {reason}");
        let warnings = &mut self.peer_warnings;
        warnings.retain(|_, expires_at| now.monotonic < *expires_at);
        if warnings.len() < WARNINGS_MAX && !warnings.contains_key(&text) {
            warnings.insert(text.clone(), after(now, WARNING_INTERVAL));
            self.events.add(Event::Warning(text));
        }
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
            expecting: Some(self.raft.membership().version),
            within: self.config.timeout,
            awaits_voters: false,
            answer,
        };
        self.change_members(now, request);
    }
}
