//! The messages of a replica that has not entered a cluster.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use littleraft_core::join::{JoinOutcome, JoinRejection, JoinReply, JoinRequest};
use littleraft_core::message::Body;
use littleraft_core::{Instant, Member, MemberId, Membership, Message, ReplicaId, SnapshotMeta};

use super::bootstrap::Bootstrap;
use super::discovery::FormerCluster;
use crate::config::addresses::is_valid_address;
use crate::config::join::{JoinMode, JoinSettings};
use crate::error::JoinError;

/// The interval between two rounds of requests.
const INTERVAL: Duration = Duration::from_millis(50);
/// The time after which a reply is forgotten.
const REPLY_LIFETIME: Duration = Duration::from_secs(10);
/// How long the configured addresses of `join` must be silent before others are tried. An abandoned
/// cluster may still list the same hosts.
const FALLBACK_DELAY: Duration = Duration::from_secs(2);
/// The maximum number of remembered replies.
pub(super) const PEERS_MAX: usize = 256;

/// What a replica has on its disk when it requests to join.
#[derive(Debug)]
pub(crate) enum DiskContents {
    /// Neither a log nor a state.
    Empty,
    /// A state that no cluster has written.
    Unreplicated,
    /// A state of this cluster without its log: a copy, or the remains of a lost disk.
    StateOnly(u64),
    /// The initial state of the cluster with this first membership: a backup, or an import that was
    /// interrupted at its last step.
    Restored(Membership),
    /// Corrupt data of this cluster.
    Corrupt(u64),
}

/// A cluster's committed membership that lists this replica's data directory.
#[derive(Debug)]
pub(crate) struct Admission {
    /// The cluster id.
    pub cluster: u64,
    /// The admitted data directory.
    pub id: MemberId,
    /// The membership, and its position in the log.
    pub committed: SnapshotMeta,
}

/// How a replica enters its cluster.
#[derive(Debug)]
pub(crate) enum Decision {
    /// A cluster lists this replica.
    Admitted(Admission),
    /// This replica is the founder, and may create the cluster with this first membership.
    Founded(Membership),
}

/// The latest reply of a peer.
pub(super) struct Reply {
    pub(super) directory_id: u64,
    pub(super) outcome: JoinOutcome,
    received_at: Instant,
}

/// A replica that has not entered a cluster.
pub(crate) struct Joiner {
    pub(super) settings: JoinSettings,
    /// The replica and its new data directory.
    pub id: MemberId,
    pub(super) is_witness: bool,
    /// A random id that each reply echoes, so that replies to an earlier process are ignored.
    process: u64,
    /// What the replica has on its disk.
    pub data: DiskContents,
    pub(super) bootstrap: Bootstrap,
    pub(super) former: FormerCluster,
    /// The latest addresses from which a member has pinged this replica.
    pub(super) contacts: VecDeque<String>,
    /// The unrelated clusters that have been logged.
    pub(super) ignored: BTreeSet<u64>,
    pub(super) replies: BTreeMap<ReplicaId, Reply>,
    admission: Option<Admission>,
    /// Since when no peer has replied, and whether that has lasted for [`FALLBACK_DELAY`].
    silent_since: Option<Instant>,
    has_fallen_back: bool,
    /// When requests are first sent.
    first_round: Instant,
    /// When requests are sent next.
    pub next_round: Instant,
    /// The messages to send, each with its address.
    pub outbox: Vec<(String, Box<Message>)>,
    /// The warnings to report.
    pub warnings: Vec<String>,
}

impl Joiner {
    /// Returns a joiner that has not sent a request yet.
    pub(crate) fn new(
        settings: JoinSettings,
        id: MemberId,
        is_witness: bool,
        process: u64,
        data: DiskContents,
    ) -> Self {
        Self {
            bootstrap: Bootstrap::new(&settings, &data),
            settings,
            id,
            is_witness,
            process,
            data,
            former: FormerCluster::default(),
            contacts: VecDeque::new(),
            ignored: BTreeSet::new(),
            replies: BTreeMap::new(),
            admission: None,
            silent_since: None,
            has_fallen_back: false,
            first_round: Instant::ZERO,
            next_round: Instant::ZERO,
            outbox: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Sends no request before this time.
    pub(crate) fn delay(&mut self, until: Instant) {
        self.first_round = until;
    }

    /// Returns the id of the only cluster that this replica may enter, or zero if it may enter any.
    /// A replica with data of a cluster may only enter that one, because joining replaces the data.
    pub(crate) fn cluster(&self) -> u64 {
        match &self.data {
            DiskContents::Empty | DiskContents::Unreplicated => self.settings.cluster.unwrap_or(0),
            DiskContents::StateOnly(cluster) | DiskContents::Corrupt(cluster) => *cluster,
            DiskContents::Restored(first) => first.cluster,
        }
    }

    /// Returns the members that this replica expects, as far as it knows any.
    pub(crate) fn expected_members(&self) -> &[Member] {
        match (self.former.followed_members(), &self.data) {
            ([], _) | (_, DiskContents::Restored(_)) => &self.bootstrap.members,
            (former, _) => former,
        }
    }

    /// Returns whether this replica may add its id to a cluster. One with data of a cluster may
    /// not, because it may have been removed.
    fn may_add(&self) -> bool {
        self.settings.mode == JoinMode::Join && matches!(self.data, DiskContents::Empty)
    }

    /// Returns whether a permanent rejection comes from the cluster that `join` has named.
    pub(crate) fn is_rejection_final(&self) -> bool {
        self.may_add() && self.addresses().into_values().all(|is_configured| is_configured)
    }

    /// Handles a message. Only pings and the messages of joining concern this replica.
    pub(crate) fn handle(&mut self, now: Instant, message: Message) {
        match message.body {
            Body::Ping(ping) if is_valid_address(&ping.source) => {
                self.handle_ping(now, message.cluster, *ping);
            }
            Body::Join(request)
                if is_valid_address(&request.address) && message.from != self.id =>
            {
                let reply = JoinReply {
                    outcome: self.answer(now, &request),
                    address: request.address.clone(),
                    process: message.process,
                };
                self.send(request.address, message.from, Body::JoinReply(reply.into()));
            }
            Body::JoinReply(reply) if (message.to, reply.process) == (self.id, self.process) => {
                self.handle_reply(now, message.cluster, message.from, reply.outcome);
            }
            _ => {}
        }
    }

    fn handle_reply(
        &mut self,
        now: Instant,
        cluster: u64,
        from: MemberId,
        mut outcome: JoinOutcome,
    ) {
        self.silent_since = Some(now);
        if let (JoinOutcome::Accepted(committed), DiskContents::Restored(own)) =
            (&outcome, &self.data)
        {
            // The logs of two backups would match, although the states differ.
            if committed.membership.settings_hash != own.settings_hash {
                outcome = JoinOutcome::Rejected(JoinRejection::OtherSettings);
            }
        }
        if let JoinOutcome::Accepted(committed) = outcome {
            let is_wanted = cluster != 0 && [0, cluster].contains(&self.cluster());
            if is_wanted && committed.is_plausible() && committed.membership.contains(self.id) {
                let id = self.id;
                self.admission = Some(Admission { cluster, id, committed });
            }
        } else if self.replies.len() < PEERS_MAX || self.replies.contains_key(&from.replica) {
            let reply = Reply { directory_id: from.directory_id, outcome, received_at: now };
            self.replies.insert(from.replica, reply);
        }
    }

    /// Sends the requests that are due, and returns the decision or the reason to wait.
    pub(crate) fn poll(&mut self, now: Instant) -> Result<Decision, JoinError> {
        if let Some(admission) = self.admission.take() {
            return Ok(Decision::Admitted(admission));
        }
        self.replies.retain(|_, reply| now < reply.received_at + REPLY_LIFETIME);
        self.has_fallen_back |= now >= *self.silent_since.get_or_insert(now) + FALLBACK_DELAY;
        if now >= self.next_round {
            self.next_round = now + INTERVAL;
            if now >= self.first_round {
                self.send_requests();
            }
        }
        if now < self.first_round {
            return Err(JoinError::Backoff);
        }
        let bootstrap = self.try_bootstrap(now);
        Err(match (bootstrap, self.rejection()) {
            // A cluster that lists this replica takes precedence over a new one.
            (_, Some((by, reason @ (JoinRejection::StillActive | JoinRejection::InProgress)))) => {
                JoinError::Rejected { by, reason }
            }
            (Some(Ok(first)), _) => return Ok(Decision::Founded(first)),
            (_, Some((by, reason))) if reason.is_permanent() => JoinError::Rejected { by, reason },
            (Some(Err(error)), _) => error,
            (None, Some((by, reason))) => JoinError::Rejected { by, reason },
            (None, None) => self.no_member(),
        })
    }

    fn send_requests(&mut self) {
        for (address, is_configured) in self.addresses() {
            let request = JoinRequest {
                address: self.settings.address.clone(),
                witness: self.is_witness,
                token_hash: self.bootstrap.token_hash,
                may_add: self.may_add() && is_configured,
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
                .filter(|member| member.id != self.id.replica)
                .map(|member| member.address.clone())
                .collect()
        };
        let mut addresses = BTreeMap::new();
        if !self.may_add() || self.has_fallen_back {
            let listed = [others(self.former.followed_members()), others(&self.bootstrap.members)];
            // A cluster that blocks an import must not admit the founder and replace its state.
            let is_importing = self.settings.imports && self.is_founder();
            let contacts = self.contacts.iter().filter(|_| !is_importing);
            let learned = listed.into_iter().flatten().chain(contacts.cloned());
            addresses.extend(learned.map(|address| (address, false)));
        }
        let configured = [others(&self.settings.members), self.settings.join_at.clone()];
        addresses.extend(configured.into_iter().flatten().map(|address| (address, true)));
        addresses
    }

    /// Returns the most informative rejection. A leader's is more specific than a follower's.
    fn rejection(&self) -> Option<(ReplicaId, JoinRejection)> {
        let rejections = self.replies.iter().filter_map(|(by, reply)| match &reply.outcome {
            JoinOutcome::Rejected(reason) => Some((*by, reason.clone())),
            _ => None,
        });
        rejections.max_by_key(|(_, reason)| match reason {
            JoinRejection::NotListed => 3,
            _ if reason.is_permanent() => 4,
            JoinRejection::StillActive => 2,
            JoinRejection::InProgress => 1,
            _ => 0,
        })
    }

    /// Returns the reason to wait while no member of any cluster has replied.
    fn no_member(&self) -> JoinError {
        let addresses: Vec<_> = self.addresses().into_keys().collect();
        match (self.replies.keys().next(), &self.data) {
            (Some(&by), DiskContents::Corrupt(_) | DiskContents::StateOnly(_)) => {
                let reason = JoinRejection::Repairing;
                JoinError::Rejected { by, reason }
            }
            (Some(&by), _) => JoinError::NoCluster(by),
            (None, _) if addresses.is_empty() => JoinError::Idle,
            (None, _) => JoinError::NoReply(addresses),
        }
    }

    fn send(&mut self, address: String, to: MemberId, body: Body) {
        let message = Message {
            cluster: self.cluster(),
            from: self.id,
            to,
            process: self.process,
            term: 0,
            body,
        };
        self.outbox.push((address, message.into()));
    }
}
