//! The messages of a replica that has not entered a cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use littleraft_core::join::{JoinOutcome, JoinRejection, JoinReply, JoinRequest};
use littleraft_core::message::Body;
use littleraft_core::{
    Instant, Member, MemberId, Membership, Message, PLAUSIBLE_MAX, SnapshotMeta,
};

use super::applicant::{Applicant, DiskContents};
use super::bootstrap::Bootstrap;
use super::discovery::{Discovery, FormerCluster};
use crate::config::addresses::is_valid_address;
use crate::config::join::JoinMode;
use crate::error::JoinCause;

/// The interval between two rounds of requests.
const INTERVAL: Duration = Duration::from_millis(50);
/// How long the configured addresses of `join` must be silent before others are tried. An abandoned
/// cluster may still list the same hosts.
const FALLBACK_DELAY: Duration = Duration::from_secs(2);

/// A cluster's committed membership that lists this replica's data directory.
#[derive(Debug)]
pub(crate) struct Admission {
    /// The cluster id.
    pub cluster: u64,
    /// The admitted data directory.
    pub id: MemberId,
    /// The membership, and its position in the log.
    pub committed: SnapshotMeta,
    /// A term that the cluster has reached. After a restore, it is too high to approach in steps.
    pub term: u64,
}

/// How a replica enters its cluster.
#[derive(Debug)]
pub(crate) enum Decision {
    /// A cluster lists this replica.
    Admitted(Admission),
    /// This replica is the founder, and may create the cluster with this first membership.
    Founded(Membership),
}

/// A replica that has not entered a cluster.
pub(crate) struct Joiner {
    pub(super) own: Applicant,
    /// A random id that each reply echoes, so that replies to an earlier process are ignored.
    process: u64,
    peers: Discovery,
    pub(super) bootstrap: Bootstrap,
    rounds: Rounds,
    admission: Option<Admission>,
    /// The messages to send, each with its address.
    pub(super) outbox: Vec<(String, Box<Message>)>,
    /// The warnings to report.
    pub(super) warnings: Vec<String>,
}

/// The schedule of the requests.
#[derive(Default)]
struct Rounds {
    first: Instant,
    next: Instant,
    /// Since when no peer has replied, and whether that has lasted for [`FALLBACK_DELAY`].
    silent_since: Option<Instant>,
    has_fallen_back: bool,
    /// The number of intervals until the next round, which grows with each round up to a limit.
    factor: u32,
    max_factor: u32,
}

impl Rounds {
    /// Returns whether a round of requests is due, and schedules the next one.
    fn take_due(&mut self, now: Instant) -> bool {
        self.has_fallen_back |= now >= *self.silent_since.get_or_insert(now) + FALLBACK_DELAY;
        if now < self.next {
            return false;
        }
        self.factor = self.max_factor.min(self.factor + 1);
        self.next = now + self.factor * INTERVAL;
        now >= self.first
    }
}

impl Joiner {
    /// Returns a joiner that has not sent a request yet.
    pub(super) fn new(own: Applicant, process: u64) -> Self {
        Self {
            bootstrap: Bootstrap::new(&own),
            rounds: Rounds { max_factor: own.settings.interval_factor, ..Rounds::default() },
            own,
            process,
            peers: Discovery::default(),
            admission: None,
            outbox: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Sends no request before this time.
    pub(crate) fn delay(&mut self, until: Instant) {
        self.rounds.first = until;
    }

    /// Returns when [`poll`](Self::poll) is due.
    pub(super) fn deadline(&self) -> Instant {
        self.rounds.next
    }

    /// Adds the membership from the member `file`. See [`FormerCluster::new`].
    pub(super) fn remember(&mut self, membership: &Membership, file: PathBuf, is_repairing: bool) {
        self.peers.former = FormerCluster::new(&self.own, membership, file, is_repairing);
    }

    /// Gives an idle replica its initial members.
    pub(super) fn initialize(&mut self, members: Vec<Member>) {
        self.bootstrap.initialize(&self.own, members);
    }

    /// Returns whether any other replica could admit this one.
    pub(super) fn may_have_peers(&self) -> bool {
        self.own.settings.mode != JoinMode::Bootstrap
            || self.bootstrap.members.len() > 1
            || !self.peers.former.members.is_empty()
    }

    /// Returns the members that this replica expects, as far as it knows any.
    pub(super) fn expected_members(&self) -> &[Member] {
        match (self.peers.former.followed_members(), &self.own.data) {
            ([], _) | (_, DiskContents::Restored(_)) => &self.bootstrap.members,
            (former, _) => former,
        }
    }

    /// Returns whether a permanent rejection comes from the cluster that `join` has named.
    pub(super) fn is_rejection_final(&self) -> bool {
        self.own.may_add() && self.addresses().into_values().all(|is_configured| is_configured)
    }

    /// Handles a message. Only pings and the messages of joining concern this replica.
    pub(super) fn handle(&mut self, now: Instant, message: Message) {
        match message.body {
            Body::Ping(ping) if is_valid_address(&ping.source) => {
                self.bootstrap.handle_ping(now, &self.own, message.to, &ping);
                self.warnings.extend(self.peers.handle_ping(&self.own, message.cluster, *ping));
            }
            Body::Join(request)
                if is_valid_address(&request.address) && message.from != self.own.id =>
            {
                let reply = JoinReply {
                    outcome: self.bootstrap.answer(now, &self.own, &self.peers, &request),
                    address: request.address.clone(),
                    process: message.process,
                };
                self.send(request.address, message.from, Body::JoinReply(reply.into()));
            }
            Body::JoinReply(reply)
                if (message.to, reply.process) == (self.own.id, self.process) =>
            {
                self.handle_reply(
                    now,
                    (message.cluster, message.term),
                    message.from,
                    reply.outcome,
                );
            }
            _ => {}
        }
    }

    fn handle_reply(
        &mut self,
        now: Instant,
        (cluster, term): (u64, u64),
        from: MemberId,
        mut outcome: JoinOutcome,
    ) {
        self.rounds.silent_since = Some(now);
        if let (JoinOutcome::Accepted(committed), DiskContents::Restored(own)) =
            (&outcome, &self.own.data)
        {
            // The logs of two backups would match, although the states differ. And an earlier
            // restore of this backup would undo this one, by accepting it as a replacement.
            let listed = committed.membership.member(self.own.id.replica).map(Member::member_id);
            if committed.membership.settings_hash != own.settings_hash
                || listed != Some(self.own.id)
            {
                outcome = JoinOutcome::Rejected(JoinRejection::OtherSettings);
            }
        }
        if let JoinOutcome::Accepted(committed) = outcome {
            let is_wanted = cluster != Message::NO_CLUSTER
                && self.own.cluster().is_none_or(|own| own == cluster);
            let is_plausible = committed.is_plausible() && term < PLAUSIBLE_MAX;
            if is_wanted && is_plausible && committed.membership.contains(self.own.id) {
                let id = self.own.id;
                self.admission = Some(Admission { cluster, id, committed, term });
            }
        } else {
            self.peers.record_reply(now, from, outcome);
        }
    }

    /// Sends the requests that are due, and returns the decision or the reason to wait.
    pub(super) fn poll(&mut self, now: Instant) -> Result<Decision, JoinCause> {
        if let Some(admission) = self.admission.take() {
            return Ok(Decision::Admitted(admission));
        }
        self.peers.forget_old_replies(now);
        if self.rounds.take_due(now) {
            self.send_requests();
        }
        if now < self.rounds.first {
            return Err(JoinCause::Backoff);
        }
        let bootstrap = self.bootstrap.try_bootstrap(now, &self.own, &self.peers);
        Err(match (bootstrap, self.peers.rejection()) {
            (Some(Err(error @ JoinCause::Predecessor(_))), _) => error,
            // A cluster that lists this replica takes precedence over a new one.
            (_, Some((by, reason @ (JoinRejection::StillActive | JoinRejection::InProgress)))) => {
                JoinCause::Rejected { by, reason }
            }
            (Some(Ok(first)), _) => return Ok(Decision::Founded(first)),
            (_, Some((by, reason))) if reason.is_permanent() => JoinCause::Rejected { by, reason },
            (Some(Err(error)), _) => error,
            (None, Some((by, reason))) => JoinCause::Rejected { by, reason },
            (None, None) => self.no_member(),
        })
    }

    fn send_requests(&mut self) {
        for (address, is_configured) in self.addresses() {
            let request = JoinRequest {
                address: self.own.settings.address.clone(),
                witness: self.own.is_witness,
                token_hash: self.bootstrap.token_hash,
                may_add: self.own.may_add() && is_configured,
                initial_members: self.bootstrap.given_members().to_vec(),
            };
            self.send(address, MemberId::new(0, 0), Body::Join(request.into()));
        }
    }

    /// Returns the addresses to send requests to, and whether each is a configured one.
    fn addresses(&self) -> BTreeMap<String, bool> {
        let others = |members: &[Member]| -> Vec<String> {
            members
                .iter()
                .filter(|member| member.id != self.own.id.replica)
                .map(|member| member.address.clone())
                .collect()
        };
        let mut addresses = BTreeMap::new();
        if !self.own.may_add() || self.rounds.has_fallen_back {
            let listed =
                [others(self.peers.former.followed_members()), others(&self.bootstrap.members)];
            // A cluster that blocks an import must not admit the founder and replace its state.
            let is_importing = self.own.settings.imports && self.bootstrap.is_founder(&self.own);
            let contacts = self.peers.contacts.iter().filter(|_| !is_importing);
            let learned = listed.into_iter().flatten().chain(contacts.cloned());
            addresses.extend(learned.map(|address| (address, false)));
        }
        let configured = [others(&self.own.settings.members), self.own.settings.join_at.clone()];
        addresses.extend(configured.into_iter().flatten().map(|address| (address, true)));
        addresses
    }

    /// Returns the reason to wait while no member of any cluster has replied.
    fn no_member(&self) -> JoinCause {
        let addresses: Vec<_> = self.addresses().into_keys().collect();
        match (self.peers.replies.keys().next(), &self.own.data) {
            (Some(&by), DiskContents::Corrupt(_) | DiskContents::StateOnly(_)) => {
                let reason = JoinRejection::Repairing;
                JoinCause::Rejected { by, reason }
            }
            (Some(&by), _) => JoinCause::NoCluster(by),
            (None, _) if addresses.is_empty() => JoinCause::Idle,
            (None, _) => JoinCause::NoReply(addresses),
        }
    }

    fn send(&mut self, address: String, to: MemberId, body: Body) {
        let message = Message {
            cluster: self.own.cluster().unwrap_or(Message::NO_CLUSTER),
            from: self.own.id,
            to,
            process: self.process,
            term: 0,
            body,
        };
        self.outbox.push((address, message.into()));
    }
}
