//! Determines the address to which each message is sent, on any transport.
//!
//! The membership is not enough. A new, wiped or lagging replica must reply to a leader that its
//! membership does not list, and a member may have restarted at another address. Every replica
//! therefore *pings* each member, about once per second:
//!
//! - A ping contains the sender's address, so its recipient can reply even to an unknown replica.
//! - The reply confirms which replica listens at the address that was pinged. If the recorded
//!   address fails, the other candidates are tested (`peer.rs`).
//! - The reply also contains the addresses of the members that the sender cannot reach, so two
//!   members that have both moved find each other through a third.
//!
//! Learners ping each other only while an address is in doubt, so that their cost grows linearly. A
//! learner that has been promoted pings all members, even those that still consider it a learner.
//!
//! Pings name a data directory, so no other process can redirect a member's messages. Only an
//! operator changes the recorded address of a member with peers. Safety never depends on any of
//! this, because the core ignores messages for another recipient.

mod peer;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use littleraft_core::message::{Body, Ping};
use littleraft_core::{Instant, Member, MemberId, Message, ReplicaId, Role};

use self::peer::Peer;
use crate::config::addresses::{is_same_address, is_valid_address};
use crate::runtime::time::{Backoff, PING_INTERVAL};

/// The interval between two rounds of pings after a change. While a member does not respond, the
/// interval doubles, up to [`PING_INTERVAL`].
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The maximum number of replicas outside the membership whose addresses are kept.
const NON_MEMBERS_MAX: usize = 256;

/// The addresses of a replica and of its peers.
#[derive(Debug)]
pub(crate) struct AddressBook {
    id: MemberId,
    /// This replica's configured address, which takes precedence over its recorded one.
    pub(crate) advertised: Option<String>,
    /// This replica's address in the last membership that listed it.
    recorded: String,
    members: Vec<Member>,
    peers: BTreeMap<MemberId, Peer>,
    next_round: Option<Instant>,
    /// Whether that round includes the learners, even if this replica is one too.
    is_next_round_full: bool,
    intervals: Backoff,
    /// The interval between two rounds while all members respond.
    pub(crate) interval: Duration,
}

impl AddressBook {
    pub(crate) fn new(id: MemberId) -> Self {
        Self {
            id,
            advertised: None,
            recorded: String::new(),
            members: Vec::new(),
            peers: BTreeMap::new(),
            next_round: None,
            is_next_round_full: false,
            intervals: Backoff::new(INTERVAL_MIN, PING_INTERVAL),
            interval: PING_INTERVAL,
        }
    }

    /// Returns the address to which `message` must be sent.
    pub(crate) fn destination(&self, message: &Message) -> Option<Cow<'_, str>> {
        match &message.body {
            Body::Ping(ping) => Some(ping.target.clone().into()),
            Body::Pong(ping, _) => Some(ping.source.clone().into()),
            Body::JoinReply(reply) => Some(reply.address.clone().into()),
            _ => self.route(message.to).map(|at| Cow::Borrowed(&**at)),
        }
    }

    pub(crate) fn route(&self, id: MemberId) -> Option<&Arc<str>> {
        self.peers.get(&id)?.route()
    }

    pub(crate) fn confirmed(&self, id: MemberId) -> Option<&str> {
        Some(self.peers.get(&id)?.confirmed()?)
    }

    pub(crate) fn routes(&self) -> impl Iterator<Item = (MemberId, &Arc<str>)> {
        let peers = self.peers.iter();
        peers.filter_map(|(id, peer)| Some((*id, peer.route()?)))
    }

    /// Returns the members whose recorded address is `address`. A replacement may share it.
    pub(crate) fn members_at(&self, address: &str) -> impl Iterator<Item = MemberId> {
        let peers = self.peers.iter();
        peers.filter_map(move |(id, peer)| (peer.recorded() == Some(address)).then_some(*id))
    }

    /// Returns whether a member responds, and was caught up at its last ping.
    pub(crate) fn is_caught_up(&self, id: MemberId) -> bool {
        let peer = self.peers.get(&id);
        peer.is_some_and(|peer| peer.is_caught_up && peer.confirmed().is_some())
    }

    /// Returns this replica's recorded address, if it is running at another one.
    pub(crate) fn moved_from(&self) -> Option<&str> {
        let is_same = is_same_address(self.advertised.as_ref()?, &self.recorded);
        (!is_same && !self.recorded.is_empty()).then_some(&self.recorded)
    }

    /// Returns the actual address of each member that is not running at its recorded one.
    pub(crate) fn moved(&self) -> BTreeMap<ReplicaId, String> {
        let others = self.peers.iter().filter_map(|(id, peer)| {
            let recorded = peer.recorded()?;
            let actual = &**peer.confirmed()?;
            (!is_same_address(recorded, actual)).then(|| (id.replica, actual.to_owned()))
        });
        let own = self.moved_from().and_then(|_| self.advertised.clone());
        let own = own.map(|actual| (self.id.replica, actual));
        others.chain(own).collect()
    }

    /// Returns when [`begin_round`](Self::begin_round) is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.next_round
    }

    /// Adopts the addresses of a membership. Members that have not joined yet are pinged too, so
    /// that an idle replica finds the cluster.
    pub(crate) fn set_members(&mut self, now: Instant, members: &[Member]) {
        if members == self.members {
            return;
        }
        let mut listed = BTreeMap::new();
        for member in members {
            let ids = member.directories().chain([member.member_id()]);
            listed.extend(ids.map(|id| (id, &member.address)));
        }
        for (id, peer) in &mut self.peers {
            if !listed.contains_key(id) {
                peer.remove_from_members();
            }
        }
        for (id, address) in listed {
            if id == self.id {
                self.recorded.clone_from(address);
            } else if id.replica != self.id.replica && !address.is_empty() {
                self.peers.entry(id).or_default().record(address);
            }
        }
        self.members = members.to_vec();
        self.limit_non_members();
        self.schedule_round(now);
    }

    /// Returns the pings to send, each with the replica that is expected to reply. An address fails
    /// if it has not replied for `timeout`.
    pub(crate) fn begin_round(&mut self, now: Instant, timeout: Duration) -> Vec<(MemberId, Ping)> {
        let mut targets = Vec::new();
        let mut missing = Vec::new();
        let is_voter = |id: MemberId| {
            let member = self.members.iter().find(|member| member.id == id.replica);
            member
                .is_some_and(|member| [member.role, member.next_role].contains(&Some(Role::Voter)))
        };
        let pings_all = mem::take(&mut self.is_next_round_full) || is_voter(self.id);
        for (id, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.recorded().is_some()) {
            if !(pings_all || is_voter(*id) || peer.is_in_doubt()) {
                continue;
            }
            targets.extend(peer.begin_round(now, timeout).into_iter().map(|at| (*id, at)));
            if peer.confirmed().is_none() {
                missing.push(*id);
            }
        }
        let source = self.advertised.as_ref().unwrap_or(&self.recorded);
        // Two members may have swapped addresses.
        if !missing.is_empty() && *source != self.recorded && !self.recorded.is_empty() {
            targets.push((MemberId::new(0, 0), self.recorded.as_str().into()));
        }
        if missing.is_empty() {
            self.intervals = Backoff::new(self.interval, PING_INTERVAL);
        }
        let interval = with_jitter(self.intervals.advance(), now);
        self.next_round = (!targets.is_empty()).then_some(now + interval);
        let ping = |target: Arc<str>| Ping {
            source: source.clone(),
            target: target.to_string(),
            missing: missing.clone(),
            ..Ping::default()
        };
        targets.into_iter().map(|(id, at)| (id, ping(at))).collect()
    }

    /// Handles a ping from a replica of this cluster. Returns the addresses that it is missing.
    pub(crate) fn handle_ping(
        &mut self,
        now: Instant,
        from: MemberId,
        ping: &Ping,
    ) -> Vec<(MemberId, String)> {
        if from != self.id {
            let peer = self.peers.entry(from).or_default();
            peer.last_contact = Some(now);
            peer.is_caught_up = ping.is_caught_up;
            self.report(now, from, &ping.source);
            self.limit_non_members();
        }
        let missing = self.peers.iter().filter(|(id, _)| ping.missing.contains(id));
        let found = missing.filter_map(|(id, peer)| Some((*id, peer.confirmed()?.to_string())));
        found.collect()
    }

    /// Handles a reply from `target`. `from` is `None` if the sender belongs to another cluster.
    pub(crate) fn handle_pong(&mut self, now: Instant, from: Option<MemberId>, target: &str) {
        let mut has_failed = false;
        for (id, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.recorded().is_some()) {
            if Some(*id) == from {
                peer.report(target);
                peer.confirm(target);
            } else {
                has_failed |= peer.fail(target);
            }
        }
        if has_failed {
            self.schedule_round(now);
        }
    }

    /// Stores an address at which a known replica may listen. It is tested before it replaces the
    /// recorded one.
    pub(crate) fn report(&mut self, now: Instant, id: MemberId, address: &str) {
        if is_valid_address(address)
            && let Some(peer) = self.peers.get_mut(&id)
            && peer.report(address)
            && peer.confirmed().is_none()
        {
            self.schedule_round(now);
        }
    }

    /// Records that the transport cannot deliver messages to the current address of `id`.
    pub(crate) fn handle_unreachable(&mut self, now: Instant, id: MemberId) {
        if let Some(peer) = self.peers.get_mut(&id)
            && let Some(address) = peer.route().cloned()
            && peer.fail(&address)
        {
            self.schedule_round(now);
        }
    }

    /// Pings every member soon.
    pub(crate) fn schedule_full_round(&mut self, now: Instant) {
        self.is_next_round_full = true;
        self.schedule_round(now);
    }

    /// Starts the next round now, or after the minimum interval if rounds are already frequent.
    fn schedule_round(&mut self, now: Instant) {
        let is_frequent = self.next_round.is_some() && !self.intervals.is_at_limit();
        let soon = if is_frequent { now + INTERVAL_MIN } else { now };
        self.next_round = Some(self.next_round.map_or(soon, |at| at.min(soon)));
        self.intervals = Backoff::new(INTERVAL_MIN, PING_INTERVAL);
    }

    /// Forgets the non-members with the oldest pings, until the rest are within the limit.
    fn limit_non_members(&mut self) {
        while self.non_members().count() > NON_MEMBERS_MAX
            && let Some((&oldest, _)) = self.non_members().min_by_key(|(_, peer)| peer.last_contact)
        {
            self.peers.remove(&oldest);
        }
    }

    fn non_members(&self) -> impl Iterator<Item = (&MemberId, &Peer)> {
        self.peers.iter().filter(|(_, peer)| peer.recorded().is_none())
    }
}

/// Shortens an interval by up to a fifth. Pings also measure round trips, so they must not stay in
/// phase with the pauses of a throttled process. A hash of the time is random enough for that.
fn with_jitter(interval: Duration, now: Instant) -> Duration {
    let permille = crc32c::crc32c(&now.as_nanos().to_le_bytes()) % 200;
    interval - interval * permille / 1_000
}
