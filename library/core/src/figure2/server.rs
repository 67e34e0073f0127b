//! Figure 2 of the Raft paper: "State", and the rules for "All Servers".
//!
//! Read this file first, and then `election.rs`, `follower.rs` and `leader.rs`. Comments that begin
//! with "Figure 2" mark the paper's rules, which are numbered in the order of its bullets. Calls
//! that are marked "Thesis" or "Extension" add to basic Raft, and you need not follow them.
//!
//! A [`Raft`] consists of a [`Server`], its [`ServerState`], a [`FollowerState`] and the state of
//! some extensions. The code differs from the paper in these ways:
//!
//! - A server is a *replica*, and a [`MemberId`] identifies it. A configuration is a *membership*,
//!   its voting members are *voters*, and a majority of them is a *quorum*.
//! - A `LogId` is the position of an entry: its [`Index`] and its [`Term`]. Positions are ordered
//!   by term, and then by index.
//! - An RPC is two messages, a request and a reply. The sender's id and term are in the envelope
//!   ([`Message`]), which stands for the arguments `term`, `leaderId` and `candidateId`. A reply
//!   repeats the id and the send time of its request.
//! - There is no I/O. A function adds messages, disk writes and entries to apply to
//!   [`Server::out`], and the caller reports later that a write is *durable* or that entries are
//!   applied. The *hard state* is the persistent state other than the log.
//!
//! `raft.rs` starts the election timer at startup, and calls `check_term` and a `handle_` function
//! when a message arrives. After each batch of inputs, it calls `persist`, `replicate` (on the
//! leader) or `acknowledge` (on a follower), and `apply_committed`.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use core::mem;
use core::time::Duration;

use crate::disk::Disk;
use crate::extensions::health::Health;
use crate::extensions::timeouts::Timeouts;
use crate::figure2::election::Candidate;
use crate::figure2::follower::FollowerState;
use crate::figure2::leader::Leader;
use crate::log::Log;
use crate::message::Body;
use crate::outbox::Outbox;
use crate::random::Random;
use crate::thesis::reads::Reads;
use crate::timer::Timer;
use crate::types::PLAUSIBLE_MAX;
use crate::{
    ClusterTime, Config, HardState, IgnoreReason, Index, Instant, MemberId, Membership, Message,
    Now, Outputs, ProposalNumber, Raft, RaftEvent, Rejection, ReplicaId, Restored, RpcId, Term,
    VoteRejection, Write, WriteId,
};

/// The maximum term increase that a single message can cause.
const TERM_STEP_MAX: u64 = 1 << 20;
/// The maximum number of batches that have been passed to the state machine but not yet applied.
const APPLYING_MAX: usize = 4;

/// The server states (Raft Figure 4). A replica starts as a follower.
#[derive(Clone, Debug, Hash)]
pub(crate) enum ServerState {
    Follower,
    Candidate(Candidate),
    Leader(Leader),
}

/// Figure 2, State: what all servers have, whether they are followers, candidates or leaders.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Server {
    // Figure 2, persistent state on all servers. See `Raft::persist`.
    /// The latest term that this replica has seen.
    pub(crate) current_term: Term,
    /// The candidate that received this replica's vote in the current term.
    pub(crate) voted_for: Option<MemberId>,
    /// The entries, each with a command and the term in which a leader appended it. The first
    /// index is 1.
    pub(crate) log: Log,

    // Figure 2, volatile state on all servers.
    /// The highest index that is known to be committed.
    pub(crate) commit_index: Index,
    /// The highest index that the state machine has applied.
    pub(crate) last_applied: Index,

    /// The leader of the current term, if it is known.
    pub(crate) leader: Option<MemberId>,
    /// On a follower, the arrival time of the last message from the leader. On the leader, the send
    /// time of the latest requests that a quorum has acknowledged.
    pub(crate) last_contact: Instant,
    /// Stopped on the leader.
    pub(crate) election_timer: Timer,
    pub(crate) heartbeat_timer: Timer,

    // The replica's environment.
    pub(crate) config: Config,
    pub(crate) now: Instant,
    /// The timestamp for new entries, which affects no decision.
    pub(crate) cluster_time: ClusterTime,
    pub(crate) random: Random,
    pub(crate) disk: Disk,
    /// The id of the most recent request. It starts at a random value, so that replies to an
    /// earlier process do not match.
    last_rpc_id: RpcId,
    pub(crate) outbox: Outbox,
    pub(crate) out: Outputs,
    /// The last index of each batch that the state machine is applying. Invariant: increasing, and
    /// above `last_applied`.
    pub(crate) applying: VecDeque<Index>,

    // Thesis and extensions.
    pub(crate) reads: Reads,
    pub(crate) timeouts: Timeouts,
    pub(crate) health: Health,
}

impl Raft {
    /// Figure 2, State: starts a write if the term, the vote or the log has changed.
    ///
    /// The replica does not wait for the disk. Instead, each reply waits for the state that it
    /// depends on:
    ///
    /// - A vote waits for the hard state ([`Server::send_once_durable`]).
    /// - An acknowledgment covers only the entries that are already durable
    ///   ([`acknowledge`](Self::acknowledge)). If it were queued until the last write completes, a
    ///   slow disk would delay the replies to heartbeats, on which reads and check-quorum rely.
    /// - A rejection of entries promises nothing, so it is sent immediately.
    pub(crate) fn persist(&mut self) {
        let server = &mut self.server;
        if !server.disk.has_unwritten() && !server.log.has_unwritten() {
            return;
        }
        let (id, base) = server.disk.begin_write(server.now);
        server.out.write = Some(Write {
            id: id.0,
            hard_state: HardState {
                current_term: server.current_term.0,
                voted_for: server.voted_for,
                commit_index: server.commit_index.0,
                ..self.lost_data.hard_state() // Extension
            },
            base,
            entries: server.log.take_unwritten(id),
        });
    }

    /// Continues the work that was waiting for the writes up to `write` to become durable.
    pub(crate) fn handle_synced(&mut self, write: WriteId) {
        let server = &mut self.server;
        server.disk.record_synced(write, server.now);
        server.log.record_synced(write);
        let replies = server.outbox.release(write, server.current_term);
        server.out.messages.extend(replies);
        self.lost_data.report_divergence(server); // Extension
        self.count_own_vote();
        self.if_leader(Leader::commit);
    }

    /// Compares the term of a request or reply with the current term (Raft §5.1). Returns whether
    /// the message must be handled, in which case the two terms are now equal.
    pub(crate) fn check_term(&mut self, message: &Message) -> bool {
        let term = message.term();
        if term < self.server.current_term {
            self.reject_stale_term(message);
            return false;
        }
        if self.rejects_disruptive_candidate(message) {
            return false; // Thesis §4.2.3
        }
        if term > self.server.current_term {
            self.adopt_term(message);
        }
        term == self.server.current_term
    }

    /// Figure 2, step 1 of both RPCs: rejects a request from an earlier term. Its sender learns the
    /// current term from the reply. Other stale messages get no reply.
    fn reject_stale_term(&mut self, message: &Message) {
        let from = message.from;
        match &message.body {
            Body::RequestVote(request) => self.reject_vote(from, request, VoteRejection::StaleTerm),
            Body::AppendEntries(request) => {
                self.reject_stale_leader(from, request.prev_log.index())
            }
            Body::Heartbeat(_) => self.reject_stale_leader(from, Index::ZERO),
            _ => {}
        }
    }

    /// Figure 2, All Servers, rule 2: a replica that sees a higher term adopts it and becomes a
    /// follower.
    fn adopt_term(&mut self, message: &Message) {
        self.if_leader(|leader, server| leader.report_higher_term(server, message.from));
        let term = message.term();
        // Extension: a new replica adopts the term of its first leader in a single step.
        let is_first_leader =
            self.server.current_term == Term::ZERO && message.body.is_from_leader();
        if self.server.is_distant(term) && !(is_first_leader && term.0 < PLAUSIBLE_MAX) {
            self.approach_distant_term(message.from);
        } else {
            self.become_follower(term, None);
        }
    }

    /// Extension: catches up with a distant term in steps, because a single forged message could
    /// otherwise exhaust all terms.
    pub(crate) fn approach_distant_term(&mut self, from: MemberId) {
        self.become_follower(self.server.current_term + TERM_STEP_MAX, None);
        let event = RaftEvent::Ignored(from.replica, IgnoreReason::DistantTerm);
        self.server.report(event);
    }

    /// Becomes a follower of `leader` in `term`, which may be the current term.
    pub(crate) fn become_follower(&mut self, term: Term, leader: Option<MemberId>) {
        let server = &mut self.server;
        assert!(term >= server.current_term, "the term must not decrease");
        if term > server.current_term {
            server.current_term = term;
            server.voted_for = None;
            server.disk.save_hard_state();
            self.follower = FollowerState::default();
            server.timeouts.record_new_term(); // Extension
        }
        if server.leader != leader {
            server.leader = leader;
            server.reads.restart(); // Thesis §6.4
        }
        let previous = mem::replace(&mut self.state, ServerState::Follower);
        if !matches!(previous, ServerState::Follower) {
            server.heartbeat_timer.stop();
            server.reset_election_timer();
        }
    }
}

impl Server {
    /// Creates the state at startup. On the first start, the term is zero, there is no vote, and
    /// the log is empty.
    pub(crate) fn new(config: Config, restored: Restored, now: Now) -> Self {
        let hard_state = restored.hard_state;
        let log = Log::new(restored);
        let started_at = now.monotonic;
        // The paper restarts `commit_index` and `last_applied` at zero. A snapshot and the stored
        // commit index let them start later.
        let snapshot = log.base_index();
        let last = log.last_index();
        Self {
            current_term: Term(hard_state.current_term),
            voted_for: hard_state.voted_for,
            log,
            commit_index: Index(hard_state.commit_index).clamp(snapshot, last),
            last_applied: snapshot,
            leader: None,
            last_contact: started_at,
            election_timer: Timer::default(),
            heartbeat_timer: Timer::default(),
            now: started_at,
            cluster_time: now.cluster,
            random: Random::new(&config),
            disk: Disk::default(),
            last_rpc_id: RpcId(config.first_rpc_id()),
            outbox: Outbox::default(),
            out: Outputs::default(),
            applying: VecDeque::new(),
            reads: Reads::default(),
            timeouts: Timeouts::default(),
            health: Health::default(),
            config,
        }
    }

    /// Figure 2, All Servers, rule 1: passes the committed entries after `last_applied` to the
    /// state machine, in order and in batches. They must also be durable on this replica.
    ///
    /// The caller applies them, and responds to each waiting client with the result of its entry
    /// (Figure 2, Leaders, rule 2).
    pub(crate) fn apply_committed(&mut self) {
        let first = *self.applying.back().unwrap_or(&self.last_applied) + 1;
        let last = self.commit_index.min(self.log.durable_index());
        if self.config.witness {
            self.last_applied = last; // Extension: a witness has no state machine.
        } else if first <= last && self.applying.len() < APPLYING_MAX && self.out.install.is_none()
        {
            let max_bytes = self.config.max_apply_bytes;
            self.out.apply = self.log.batch_to_apply(first, last, max_bytes);
            self.applying.extend(self.out.apply.last().map(Index));
        }
    }

    /// Advances `last_applied` once the state machine has applied all entries up to `index`.
    ///
    /// Reports may arrive out of order. After a restart, `index` may exceed the commit index if the
    /// state machine is persistent.
    pub(crate) fn handle_applied(&mut self, index: Index) {
        let index_in_log = index.min(self.log.last_index());
        self.last_applied = self.last_applied.max(index_in_log);
        self.commit_index = self.commit_index.max(self.last_applied);
        self.applying.retain(|&last| last > index);
    }

    /// Figure 2, State: sends a message only once the current term and vote are durable.
    pub(crate) fn send_once_durable(&mut self, to: MemberId, body: Body) {
        let message = self.message(to, body);
        match self.disk.pending_hard_state() {
            Some(write) => self.outbox.defer(write, message),
            None => self.out.messages.push(message),
        }
    }

    /// Sends a message that promises nothing about the disk.
    pub(crate) fn send(&mut self, to: MemberId, body: Body) {
        let message = self.message(to, body);
        self.out.messages.push(message);
    }

    /// Wraps `body` in an envelope with this replica's id and current term.
    pub(crate) fn message(&self, to: MemberId, body: Body) -> Box<Message> {
        Box::new(Message {
            cluster: self.config.cluster,
            from: self.config.id,
            to,
            process: self.config.process,
            term: self.current_term.0,
            body,
        })
    }

    /// Returns the id for a new request, by which its reply is recognized.
    pub(crate) fn next_rpc_id(&mut self) -> RpcId {
        self.last_rpc_id = self.last_rpc_id + 1;
        self.last_rpc_id
    }

    /// Reports to the caller that its proposal will never be appended.
    pub(crate) fn reject_proposal(&mut self, number: ProposalNumber, rejection: Rejection) {
        self.out.rejected.push((number.0, rejection));
    }

    /// Emits an event for logging and monitoring.
    pub(crate) fn report(&mut self, event: RaftEvent) {
        self.out.events.push(event);
    }

    /// Returns the membership in effect, which is the latest one in the log, whether or not it is
    /// committed (Raft §6).
    pub(crate) fn membership(&self) -> &Membership {
        self.log.membership_at(Index::MAX)
    }

    /// Returns the replica id of the leader, which events and users see.
    pub(crate) fn leader_id(&self) -> Option<ReplicaId> {
        self.leader.map(|leader| leader.replica)
    }

    /// Returns the time since [`last_contact`](Self::last_contact).
    pub(crate) fn since_last_contact(&self) -> Duration {
        self.now - self.last_contact
    }

    /// Returns whether `term` is more than [`TERM_STEP_MAX`] above the current term.
    pub(crate) fn is_distant(&self, term: Term) -> bool {
        term > self.current_term + TERM_STEP_MAX
    }

    /// Ensures that the heartbeat timer expires within one interval. Followers use this timer to
    /// retry requests.
    pub(crate) fn schedule_heartbeat(&mut self) {
        let next = self.now + self.config.timing.heartbeat;
        self.heartbeat_timer.start_no_later_than(next);
    }

    /// Extension: returns the election timeout, adapted to the network.
    pub(crate) fn election_timeout(&self) -> Duration {
        self.timeouts.effective(self.config.timing)
    }

    /// Extension: returns whether this replica is a voter that can store and apply commands. Any
    /// other replica transfers leadership as soon as it is elected.
    ///
    /// A replica counts as a voter until its removal is committed, because it may be the only one
    /// that has that entry (thesis §4.2.2).
    pub(crate) fn is_eligible_to_lead(&self) -> bool {
        let id = self.config.id;
        let committed = self.log.membership_at(self.commit_index);
        let votes = self.membership().votes(id) || committed.votes(id);
        votes && !self.config.witness && self.health.fault().is_none()
    }
}
