//! Connects the address book to the messages, the membership and the observer.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use littleraft_core::message::{Body, Ping};
use littleraft_core::{Member, MemberId, Message, Now, ReplicaId, State};

use super::Engine;
use crate::addresses::is_valid_address;
use crate::error::{Rejected, StopReason};
use crate::event::Event;
use crate::identity::{address_hashes, settings_hash};
use crate::raw::RawStateMachine;
use crate::time::{after, is_due};

/// The time for which a warning about a peer is not repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of warnings per interval.
const WARNINGS_MAX: usize = 16;
/// The number of missing members above which a ping is invalid.
const MISSING_MAX: usize = 1024;

impl<M: RawStateMachine> Engine<M> {
    /// Sets the address at which this replica is running, and the configured members, whose
    /// addresses are tried if the recorded ones fail. Call it before the first input.
    pub fn configure_addresses(&mut self, now: Now, own: &str, configured: &[Member]) {
        let membership = self.raft.membership();
        self.addresses.advertised = (!own.is_empty()).then(|| own.into());
        self.addresses
            .set_members(now.monotonic, &membership.members);
        for Member { id, address, .. } in configured {
            if let Some(member) = membership.member(*id) {
                self.addresses
                    .report(now.monotonic, member.member_id(), address);
            }
        }
    }

    /// Returns whether the cluster could commit without this replica, as of the last pings: a
    /// quorum of the other members is caught up, and one of them is eligible to lead.
    pub fn others_form_majority(&self) -> bool {
        self.others_form_majority
    }

    pub(super) fn update_majority(&mut self) {
        let members = self.raft.membership();
        let is_ready = |id| self.addresses.is_caught_up(id);
        self.others_form_majority = members.has_quorum_of(is_ready)
            && members.ids().any(|id| is_ready(id) && members.may_lead(id));
    }

    /// Returns the address to which `message` must be sent. If there is none, drop the message.
    pub fn destination(&self, message: &Message) -> Option<Cow<'_, str>> {
        self.addresses.destination(message)
    }

    /// Returns the current address of each known replica.
    pub fn routes(&self) -> impl Iterator<Item = (MemberId, &Arc<str>)> {
        self.addresses.routes()
    }

    /// Adopts the latest membership, and sends the pings that are due.
    pub(super) fn update_addresses(&mut self, now: Now) {
        let members = &self.raft.membership().members;
        self.addresses.set_members(now.monotonic, members);
        if is_due(self.addresses.deadline(), now) {
            let timeout = self.effective_timeout_nanos();
            let pings = self.addresses.begin_round(now.monotonic, timeout);
            let raft = &self.raft;
            let address_hashes = address_hashes(members);
            let message = |(to, ping)| {
                let ping = Ping {
                    is_caught_up: raft.is_caught_up(),
                    settings_hash: raft.membership().settings_hash,
                    address_hashes: address_hashes.clone(),
                    sent: now.monotonic,
                    round_trip: self.health.links.ping_sent(now.monotonic, to),
                    latency: self.health.reported_latency,
                    ..ping
                };
                raft.message(to, Body::Ping(Box::new(ping)))
            };
            // The recipient may need the ping in order to reply to the other messages.
            self.outputs
                .messages
                .splice(..0, pings.into_iter().map(message));
            self.update_majority();
            if let Some(recorded) = self.addresses.moved_from() {
                let text = format!(
                    "the membership lists this replica at {recorded}, which is not its address; \
                     change the member's address, or it cannot rejoin after a disk loss"
                );
                self.warn(now, text);
            }
        }
    }

    pub(super) fn handle_ping(&mut self, now: Now, message: &Message, ping: &Ping) {
        if !is_valid_address(&ping.source)
            || !is_valid_address(&ping.target)
            || ping.missing.len() > MISSING_MAX
        {
            return;
        }
        if let Some(reason) = self.cluster_mismatch(message) {
            if self.is_from_original(message, ping) {
                let peer = message.from.replica;
                self.outputs.stop = Some(StopReason::ClusterConflict { peer });
            }
            // Each new source costs the transport a connection, so they share the warnings' limit.
            if self.warn_about_peer(now, message.from.replica, &ping.source, &reason) {
                self.send_pong(message.from, ping.clone(), Vec::new());
            }
            return;
        }
        self.health.links.handle_ping(message.from, ping);
        let found = self
            .addresses
            .handle_ping(now.monotonic, message.from, ping);
        self.update_majority();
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

    /// Returns whether this replica was the sole initial member of its cluster, and another
    /// cluster with the same settings has a leader and lists its id. A sole member bootstraps again
    /// after losing its disk, unless a ping reaches it in time.
    fn is_from_original(&self, message: &Message, ping: &Ping) -> bool {
        let (own, membership) = (self.raft.config().id, self.raft.membership());
        let sole = settings_hash(
            membership.token_hash,
            &[Member::voter(own.replica, &ping.target)],
        );
        (membership.settings_hash, ping.settings_hash) == (sole, sole)
            && ping.is_caught_up
            && message.to.replica == own.replica
            && message.to != own
    }

    fn send_pong(&mut self, to: MemberId, ping: Ping, found: Vec<(MemberId, String)>) {
        let pong = self.raft.message(to, Body::Pong(Box::new(ping), found));
        self.outputs.messages.push(pong);
    }

    pub(super) fn handle_pong(
        &mut self,
        now: Now,
        message: &Message,
        ping: &Ping,
        found: &[(MemberId, String)],
    ) {
        let target = ping.target.as_str();
        if !is_valid_address(target) {
            return;
        }
        let (from, mismatch) = (message.from, self.cluster_mismatch(message));
        let peer = mismatch.is_none().then_some(from);
        self.addresses.handle_pong(now.monotonic, peer, target);
        self.update_majority();
        let expected = Vec::from_iter(self.addresses.members_at(target));
        // A new member passes through former memberships while it catches up.
        let is_plausible = |peer| expected.contains(&peer) || self.raft.lacks_entries();
        if !expected.is_empty() && !peer.is_some_and(is_plausible) {
            let (by, found) = (expected[0].replica, from.replica);
            let reason = mismatch.unwrap_or_else(|| {
                format!(
                    "found replica {found} with a data directory that this replica does not list; \
                     this is normal until this replica has caught up, and otherwise the address is \
                     wrong or that directory is a leftover"
                )
            });
            self.warn_about_peer(now, by, target, &reason);
            let reason = reason.into();
            self.rejected(Rejected { by, reason });
        }
        let Some(peer) = peer else { return };
        let round_trip = self.health.links.handle_pong(now.monotonic, peer, ping);
        if let Some(time) = round_trip.filter(|_| self.raft.state() == State::Leader) {
            self.events.add(Event::RoundTrip(peer.replica, time));
        }
        for (id, address) in found {
            self.addresses.report(now.monotonic, *id, address);
        }
        if self.addresses.route(peer).is_some_and(|at| **at == *target) {
            self.events.add(Event::Reconnected(peer.replica));
        }
    }

    fn cluster_mismatch(&self, message: &Message) -> Option<String> {
        let (ours, theirs) = (self.raft.config().cluster, message.cluster);
        (ours != theirs).then(|| {
            format!(
                "it belongs to cluster {theirs:016x}, this replica to {ours:016x}; check the \
                 addresses, and find out which cluster has your data before you stop the other"
            )
        })
    }

    fn warn_about_peer(&mut self, now: Now, id: ReplicaId, address: &str, reason: &str) -> bool {
        self.warn(
            now,
            format!("cannot use replica {id} at {address}: {reason}"),
        )
    }

    /// Reports a misconfiguration once per interval. Returns `false` if there are too many.
    pub(super) fn warn(&mut self, now: Now, text: String) -> bool {
        let warnings = &mut self.peer_warnings;
        warnings.retain(|_, expires_at| now.monotonic < *expires_at);
        if warnings.len() < WARNINGS_MAX && !warnings.contains_key(&text) {
            warnings.insert(text.clone(), after(now, WARNING_INTERVAL));
            self.events.add(Event::Warning(text.clone()));
        }
        warnings.contains_key(&text)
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
            ..Ping::default()
        })
    }

    /// Returns the addresses to which a replica replies.
    fn replies(messages: impl IntoIterator<Item = Message>) -> Vec<String> {
        let mut engine = engine(ELECTION);
        engine.configure_addresses(START, "", &[Member::voter(2, "b")]);
        for message in messages {
            engine.handle(START, EngineInput::message(message.into()));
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
        engine.handle(START, EngineInput::message(heartbeat().into()));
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
        engine.handle(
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
