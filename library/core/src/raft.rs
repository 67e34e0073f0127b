//! A replica's state, and the dispatch of inputs and messages.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use core::mem;

use crate::config::nanos;
use crate::disk::Disk;
use crate::election::Candidate;
use crate::estimator::Estimator;
use crate::follower::FollowerState;
use crate::leader::Leader;
use crate::log::Log;
use crate::message::{Body, Stamp};
use crate::outbox::Outbox;
use crate::random::Random;
use crate::reads::Reads;
use crate::timer::Timer;
use crate::timers::Crash;
use crate::types::PLAUSIBLE_MAX;
use crate::{
    Config, ConfigError, IgnoreReason, Input, LogId, MemberId, Message, Now, Outputs, RaftEvent,
    ReplicaId, Restored, State, Timing, TransferReason,
};

/// The maximum term increase that a single message can cause.
const TERM_STEP_MAX: u64 = 1 << 20;

/// A single replica of a Raft cluster.
///
/// Pass every input to [`step`](Self::step), then take the [`outputs`](Self::outputs) and process
/// them. Passing several inputs before taking the outputs batches their effects into fewer messages
/// and writes. Pass [`Input::Wake`] no later than the [`deadline`](Self::deadline).
///
/// ```
/// use littleraft_core::*;
///
/// let identity = Identity { cluster: 9, replica: ReplicaId(1), directory_id: 5 };
/// let member = Member { directory_id: Some(5), ..Member::voter(1, "localhost:7001") };
/// let base = SnapshotMeta { membership: Membership::initial([member]), ..SnapshotMeta::default() };
/// let restored = Restored { base, ..Restored::default() };
/// let mut raft = Raft::new(Config::new(&identity, 7), restored, Now::default()).unwrap();
///
/// // The only member of a cluster elects itself as soon as its vote is durable.
/// let now = Now { monotonic: raft.deadline().unwrap(), wall: 0 };
/// raft.step(now, Input::Wake);
/// let write = raft.outputs(now).write.expect("its vote");
/// raft.step(now, Input::Synced(write.number));
/// assert_eq!(raft.state(), State::Leader);
/// ```
#[derive(Clone, Debug, Hash)]
pub struct Raft {
    pub(crate) common: Common,
    pub(crate) state: ServerState,
}

/// The server states (Raft Figure 4), each with its state-specific data. A pre-candidate is a
/// candidate that requests pre-votes.
#[derive(Clone, Debug, Hash)]
pub(crate) enum ServerState {
    Follower,
    Candidate(Candidate),
    Leader(Leader),
}

/// The state that followers, candidates and leaders have in common.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Common {
    pub(crate) config: Config,
    pub(crate) now: Now,
    pub(crate) random: Random,
    pub(crate) outbox: Outbox,

    // Raft Figure 2: currentTerm, votedFor, commitIndex, log[] and lastApplied.
    pub(crate) term: u64,
    pub(crate) vote: Option<MemberId>,
    pub(crate) committed: u64,
    pub(crate) log: Log,

    pub(crate) is_removed: bool,
    /// See [`HardState::diverged_at`](crate::HardState::diverged_at).
    pub(crate) diverged_at: Option<LogId>,
    /// See [`HardState::lost_up_to`](crate::HardState::lost_up_to).
    pub(crate) lost_up_to: Option<LogId>,
    /// The leader of this term, if it is known.
    pub(crate) leader: Option<MemberId>,
    /// The number of term changes since there was last a leader.
    pub(crate) leaderless_terms: u32,
    /// The delay to the leader or, on the leader, to a quorum.
    pub(crate) estimator: Estimator,
    /// See [`Input::PeerRoundTrip`].
    peer_round_trip: u64,
    /// The reported crash of the last leader, until there is a new one.
    pub(crate) crash: Option<Crash>,
    pub(crate) follower: FollowerState,
    pub(crate) reads: Reads,
    /// On a follower, the arrival time of the last message from the leader. On the leader, the send
    /// time of the latest requests that a quorum has acknowledged.
    pub(crate) last_contact: u64,
    /// The time at which this replica's lease promise expires. Until then, it votes only for the
    /// target of a leadership transfer.
    pub(crate) promised_until: u64,
    /// The election timer, which never expires on the leader.
    pub(crate) election_timer: Timer,
    /// When the next heartbeat is due.
    pub(crate) heartbeat_timer: Timer,
    /// The locally configured timeouts, and the cluster-wide timeouts from the membership.
    pub(crate) own_timing: Timing,
    pub(crate) cluster_timing: Option<Timing>,
    /// The end of the grace period that follows a change of the timeouts. The leader does not step
    /// down during this period.
    pub(crate) no_step_down_before: Option<u64>,
    /// The number of terms that this replica has led in a row without a commit.
    pub(crate) failed_terms: u64,
    pub(crate) disk: Disk,
    pub(crate) has_disk_space: bool,
    /// See [`Input::Slow`].
    pub(crate) is_slow: bool,
    pub(crate) is_apply_paused: bool,
    /// The last index of each batch that the state machine is applying. Invariant: increasing, and
    /// above the applied index.
    pub(crate) applying: VecDeque<u64>,
    pub(crate) out: Outputs,
    /// The term, leader and state in the last `Leadership` event.
    reported: Option<(u64, Option<ReplicaId>, State)>,
}

impl Raft {
    /// Creates a follower from the state restored from storage.
    ///
    /// # Errors
    ///
    /// Fails if the timeouts in `config` are invalid.
    pub fn new(config: Config, mut restored: Restored, now: Now) -> Result<Self, ConfigError> {
        config.timing.check_consistency()?;
        let memberships = mem::take(&mut restored.memberships);
        let hard_state = restored.hard_state;
        let longest_promise = config.leases.map_or(0, |leases| nanos(leases.longest));
        let log = Log::new(restored);
        let mut common = Common {
            now,
            random: Random::new(&config),
            outbox: Outbox::new(config.first_number()),
            term: hard_state.term,
            vote: hard_state.vote,
            committed: hard_state
                .committed
                .clamp(log.base().index, log.last().index),
            log,
            is_removed: false,
            diverged_at: hard_state.diverged_at,
            lost_up_to: hard_state.lost_up_to,
            leader: None,
            leaderless_terms: 0,
            estimator: Estimator::default(),
            peer_round_trip: u64::MAX,
            crash: None,
            follower: FollowerState::default(),
            reads: Reads::default(),
            last_contact: now.monotonic,
            promised_until: now.monotonic + longest_promise,
            election_timer: Timer::default(),
            heartbeat_timer: Timer::default(),
            own_timing: config.timing,
            cluster_timing: None,
            no_step_down_before: None,
            failed_terms: 0,
            disk: Disk::default(),
            has_disk_space: true,
            is_slow: false,
            is_apply_paused: false,
            applying: VecDeque::new(),
            out: Outputs::default(),
            reported: None,
            config,
        };
        for entry in memberships {
            common.append_if_membership(&entry);
        }
        common.follow_cluster_timing();
        if common.log.membership().voting_ids().eq([common.config.id]) {
            // A sole voter does not need to wait for a leader.
            common.election_timer.start(now.monotonic);
        } else {
            common.reset_election_timer();
        }
        common.report_divergence();
        let state = ServerState::Follower;
        Ok(Self { common, state })
    }

    /// Processes one input.
    pub fn step(&mut self, now: Now, input: Input) {
        self.observe_time(now);
        let common = &mut self.common;
        match input {
            Input::Wake => self.wake(),
            Input::Message(message) => self.handle_message(message),
            Input::Propose { number, proposal } => self.propose(number, proposal),
            Input::Read(ticket) => common.read(ticket),
            Input::Query(number, query) => common.query_leader(number, query),
            Input::Answer(query, answer) => self.answer(&query, answer),
            Input::Synced(write) => self.flushed(write),
            Input::Applied(index) => common.applied(index),
            Input::Fetched(to, entries) => {
                self.if_leader(|leader, common| leader.handle_fetched(common, to, entries.into()));
            }
            Input::SetTiming(timing) => common.set_own_timing(timing),
            Input::Compact(index) => common.compact(index),
            Input::SnapshotStored(base) => self.snapshot_stored(base),
            Input::HasDiskSpace(has_disk_space) => common.has_disk_space = has_disk_space,
            Input::PeerRoundTrip(round_trip) => common.peer_round_trip = round_trip,
            Input::Slow(is_slow) => common.is_slow = is_slow,
            Input::ApplyPaused(is_paused) => common.is_apply_paused = is_paused,
            Input::Unreachable(peer) => {
                self.if_leader(|leader, common| leader.handle_unreachable(common, peer));
            }
            Input::Crashed(peer) => self.handle_crash(peer),
            Input::TransferLeadership(to) => self.request_transfer(to),
            Input::YieldTo(to) => self.if_leader(|leader, common| {
                leader.transfer_leadership(common, Some(to), TransferReason::Slow);
            }),
        }
    }

    /// Takes the pending outputs. New entries are replicated here, so that all proposals since the
    /// last call are sent as one batch.
    pub fn outputs(&mut self, now: Now) -> Outputs {
        self.common.update_time(now);
        let state = self.state();
        let common = &mut self.common;
        common.follow_cluster_timing();
        if common.is_write_due() {
            common.out.write = Some(common.next_write());
        }
        if let ServerState::Leader(leader) = &mut self.state {
            leader.begin_read_round(common);
            leader.replicate(common);
        } else {
            common.request_read_index();
            common.acknowledge();
            common.prepare_acknowledgement();
        }
        common.apply_committed();
        common.report_leadership(state);
        let max_cache_bytes = common.config.max_cache_bytes;
        common.log.shrink_cache(max_cache_bytes, common.committed);
        mem::take(&mut common.out)
    }

    /// Returns when [`Input::Wake`] is due, on the monotonic clock, or `None` if no timer is
    /// running.
    pub fn deadline(&self) -> Option<u64> {
        let timers = [self.common.election_timer, self.common.heartbeat_timer];
        let deadlines = timers.into_iter().filter_map(|timer| timer.0);
        deadlines.chain(self.common.next_read_round_at()).min()
    }

    pub(crate) fn observe_time(&mut self, now: Now) {
        self.if_leader(|leader, common| leader.detect_pause(common, now.monotonic));
        self.common.update_time(now);
    }

    fn wake(&mut self) {
        if self.common.diverged_at.is_some() {
            self.common.heartbeat_timer.stop();
            self.common.election_timer.stop();
            return;
        }
        let now = self.common.now.monotonic;
        if self.common.heartbeat_timer.is_due(now) {
            self.common.heartbeat_timer.stop();
            self.heartbeat_timeout();
        }
        if self.common.election_timer.is_due(now) {
            self.handle_election_timeout();
        }
    }

    fn heartbeat_timeout(&mut self) {
        let common = &mut self.common;
        let ServerState::Leader(leader) = &mut self.state else {
            common.reads.repeat_request();
            return;
        };
        if let Some(reason) = leader.reason_to_step_down(common) {
            common.out.events.push(RaftEvent::SteppedDown(reason));
            let delay = leader.campaign_delay(common);
            common.check_own_removal();
            self.become_follower(self.common.term, None);
            self.common.election_timer.postpone(delay);
        } else {
            leader.heartbeat_timeout(common);
        }
    }

    fn flushed(&mut self, write: u64) {
        self.common.flushed(write);
        self.common.report_divergence();
        self.count_own_vote();
        self.if_leader(Leader::commit);
    }

    fn handle_message(&mut self, message: Box<Message>) {
        let (from, term) = (message.from, message.term);
        if self.common.diverged_at.is_some() {
            return;
        }
        if self.is_misdirected(&message) {
            let event = RaftEvent::Ignored(from.replica, IgnoreReason::RecipientMismatch);
            return self.common.out.events.push(event);
        }
        // The sender need not be a known member. It may be new, and may even be the leader.
        self.if_leader(|leader, common| leader.detect_restart(common, from, message.process));
        if let Body::RequestVoteReply(reply) = &message.body {
            self.common.measure_vote(reply.sent);
        }
        match message.body {
            // These messages are handled regardless of their term. The term of a vote request is
            // not adopted here, because leader stickiness may require this replica to ignore a
            // candidate's higher term.
            Body::RequestVote(request) => {
                self.common.notify_if_removed(from);
                self.handle_request_vote(from, term, request);
            }
            Body::Removed {
                committed,
                is_replaced,
            } => self.common.handle_removed(committed, is_replaced),
            Body::Ping(_) | Body::Pong(..) | Body::Join(_) | Body::JoinReply(_) => {}
            // All other messages are valid only in the sender's term (Raft §5.1).
            body if term < self.common.term => {
                self.if_leader(|leader, common| leader.handle_stale_message(common, &body));
                self.common.reject_stale_term(from, body);
            }
            _ => {
                if self.adopt_term(from, term, message.body.is_from_leader()) {
                    self.handle_in_term(*message);
                }
            }
        }
    }

    /// Adopts a message's term if it is higher than the current term, and returns whether the
    /// message should be processed.
    ///
    /// One message raises the term by at most [`TERM_STEP_MAX`], because a single forged message
    /// could otherwise exhaust all terms and prevent any further election. A replica whose term
    /// lags by more than this limit catches up over several heartbeats. The limit does not apply
    /// when a new replica adopts the term of its first leader.
    pub(crate) fn adopt_term(&mut self, from: MemberId, term: u64, is_from_leader: bool) -> bool {
        if term > self.common.term {
            self.if_leader(|leader, common| {
                let reason = leader.higher_term_reason(from);
                common.out.events.push(RaftEvent::SteppedDown(reason));
            });
        }
        let is_first = self.common.term == 0 && is_from_leader && term < PLAUSIBLE_MAX;
        if self.common.is_distant(term) && !is_first {
            self.become_follower(self.common.term + TERM_STEP_MAX, None);
            let event = RaftEvent::Ignored(from.replica, IgnoreReason::DistantTerm);
            self.common.out.events.push(event);
            return false;
        }
        if term > self.common.term {
            self.become_follower(term, None);
        }
        true
    }

    /// Handles a message from the current term.
    fn handle_in_term(&mut self, message: Message) {
        let (from, common) = (message.from, &mut self.common);
        if let ServerState::Leader(leader) = &mut self.state {
            return leader.handle(common, message);
        }
        match message.body {
            Body::AppendEntries(append) => {
                self.follow_leader(from, append.stamp);
                if let Err(at) = self.common.handle_append_entries(from, append) {
                    self.diverge(at);
                }
            }
            Body::Heartbeat(heartbeat) => {
                self.follow_leader(from, heartbeat.stamp);
                self.common.handle_heartbeat(heartbeat);
            }
            Body::RequestVoteReply(reply) => self.handle_request_vote_reply(from, reply),
            Body::InstallSnapshot(chunk) => self.handle_install_snapshot(from, chunk),
            Body::BeginLogAfter(base) => self.handle_begin_log_after(from, *base),
            Body::ForwardRejected(number, rejection) => {
                common.out.rejected.push((number, rejection))
            }
            Body::ReadIndexReply { number, index } => common.handle_read_index_reply(number, index),
            Body::Answer(number, answer) => common.out.answers.push((number, answer)),
            Body::TimeoutNow => self.handle_timeout_now(from),
            Body::Stopped => self.handle_crash(from),
            // Only leaders handle these.
            Body::AppendEntriesReply(_) | Body::InstallSnapshotReply(_) => {}
            Body::Forward(_) | Body::ReadIndex(_) | Body::Query(..) | Body::Transfer(_) => {}
            // `handle_message` handles these in any term.
            Body::RequestVote(_) | Body::Removed { .. } => {}
            Body::Ping(_) | Body::Pong(..) | Body::Join(_) | Body::JoinReply(_) => {}
        }
    }

    /// Follows `leader` and resets the election timer.
    fn follow_leader(&mut self, leader: MemberId, stamp: Stamp) {
        self.become_follower(self.common.term, Some(leader));
        if stamp > self.common.follower.last_request {
            let elapsed = nanos(self.common.since_last_contact());
            let estimator = &mut self.common.estimator;
            estimator.adopt(stamp.estimate, elapsed);
            estimator.limit(self.common.peer_round_trip, stamp.allowance);
        }
        self.common.last_contact = self.common.now.monotonic;
        self.common.leaderless_terms = 0;
        self.common.crash = None;
        self.common.reset_election_timer();
    }

    /// Calls `act` if this replica is the leader.
    fn if_leader(&mut self, act: impl FnOnce(&mut Leader, &mut Common)) {
        if let ServerState::Leader(leader) = &mut self.state {
            act(leader, &mut self.common);
        }
    }
}

impl Common {
    pub(crate) fn update_time(&mut self, now: Now) {
        self.now.monotonic = self.now.monotonic.max(now.monotonic);
        self.now.wall = now.wall;
    }

    /// Returns the replica id of the leader, which events and users see.
    pub(crate) fn leader_id(&self) -> Option<ReplicaId> {
        self.leader.map(|leader| leader.replica)
    }

    /// Returns whether `term` is more than [`TERM_STEP_MAX`] above the current term.
    pub(crate) fn is_distant(&self, term: u64) -> bool {
        term > self.term + TERM_STEP_MAX
    }

    /// Emits an event if the term, the leader or the server state has changed.
    fn report_leadership(&mut self, state: State) {
        let (term, leader) = (self.term, self.leader_id());
        if self.reported.replace((term, leader, state)) != Some((term, leader, state)) {
            self.out.events.push(RaftEvent::Leadership {
                term,
                leader,
                state,
            });
        }
    }
}
