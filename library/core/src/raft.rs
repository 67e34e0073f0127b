//! The state of a replica, and the dispatch of inputs and messages to the parts of the algorithm.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use core::mem;

use crate::config::nanos;
use crate::disk::Disk;
use crate::election::Candidate;
use crate::follower::FollowerState;
use crate::leader::Leader;
use crate::log::Log;
use crate::message::Body;
use crate::outbox::Outbox;
use crate::random::Random;
use crate::reads::Reads;
use crate::standing::{Peer, Standing};
use crate::types::PLAUSIBLE_MAX;
use crate::{
    Config, ConfigError, IgnoreReason, Input, Message, Now, Outputs, Position, RaftEvent,
    ReplicaId, Restored, State, Timing, codec_enum, codec_struct,
};

/// The most that one message raises the term.
const TERM_STEP_MAX: u64 = 1 << 20;

/// One replica of one group.
///
/// Give it everything that happens as an input to [`step`](Self::step). Then take its [`outputs`](Self::outputs), and
/// do what they ask for. If several inputs are given before the outputs are taken, their effects are combined into
/// fewer messages and writes. Give it an [`Input::Wake`] no later than at its [`deadline`](Self::deadline).
///
/// ```
/// use little_raft_core::*;
///
/// let members = vec![Member::voter(1, "localhost:7001")];
/// let identity =
///     Identity { cluster: 9, replica: ReplicaId(1), directory_id: 5, boot: 1, initial_members: members.clone() };
/// let base = Base { membership: Membership::initial(members), ..Base::default() };
/// let restored = Restored { base, ..Restored::default() };
/// let mut raft = Raft::new(Config::new(&identity), restored, Now::default()).unwrap();
///
/// // The only member of a group elects itself as soon as its vote is durable.
/// let now = Now { monotonic: raft.deadline(), wall: 0 };
/// raft.step(now, Input::Wake);
/// let write = raft.outputs(now).write.expect("its vote");
/// raft.step(now, Input::Flushed(write.number));
/// assert_eq!(raft.state(), State::Leader);
/// ```
#[derive(Clone, Debug, Hash)]
pub struct Raft {
    pub(crate) common: Common,
    pub(crate) state: ServerState,
}

codec_struct! {
    Raft { common, state }
}

/// The server states (Raft, figure 4), each with the state that only it needs. A pre-candidate is a candidate that asks
/// for pre-votes.
#[derive(Clone, Debug, Hash)]
pub(crate) enum ServerState {
    Follower,
    Candidate(Candidate),
    Leader(Leader),
}

codec_enum! {
    ServerState as "server state" { Follower = 0, Candidate(candidate) = 1, Leader(leader) = 2 }
}

/// The state that a replica has in every server state.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Common {
    pub(crate) config: Config,
    /// Tells this process from all others with the same replica id.
    pub(crate) process: u64,
    pub(crate) now: Now,
    pub(crate) random: Random,
    /// The known data directories and starts of the other members.
    pub(crate) peers: BTreeMap<ReplicaId, Peer>,
    pub(crate) outbox: Outbox,

    // Raft, figure 2: currentTerm, votedFor, commitIndex, log[] and lastApplied.
    pub(crate) term: u64,
    pub(crate) vote: Option<ReplicaId>,
    pub(crate) committed: u64,
    pub(crate) log: Log,

    pub(crate) standing: Standing,
    /// These two are as in [`HardState`](crate::HardState).
    pub(crate) replaced_in: Option<u64>,
    pub(crate) lost_up_to: Option<Position>,
    /// The leader of this term, if it is known.
    pub(crate) leader: Option<ReplicaId>,
    /// How often the term has risen since there was a leader.
    pub(crate) leaderless_terms: u32,
    pub(crate) follower: FollowerState,
    pub(crate) reads: Reads,
    /// On a follower: when the last message from the leader arrived. On a leader: when the newest requests were sent
    /// that a quorum has answered.
    pub(crate) last_contact: u64,
    /// Until this time, this replica votes for nobody but a leader's chosen successor (rule 8).
    pub(crate) promised_until: u64,
    /// When the election timeout is over. Never, on a leader.
    pub(crate) election_at: u64,
    /// When the next heartbeat is due.
    pub(crate) heartbeat_at: u64,
    /// The timeouts that only this replica was given, and those that the membership has for all.
    pub(crate) own_timing: Timing,
    pub(crate) group_timing: Option<Timing>,
    /// Before this time a leader does not step down, because the timeouts have just changed.
    pub(crate) no_step_down_before: Option<u64>,
    pub(crate) disk: Disk,
    /// Whether there is room for new entries.
    pub(crate) has_disk_space: bool,
    /// Whether the state machine has stopped making progress.
    pub(crate) is_apply_stalled: bool,
    /// The last index of each batch that the state machine is applying. Invariant: rising, and above the applied index.
    pub(crate) applying: VecDeque<u64>,
    pub(crate) out: Outputs,
    /// The last reported leadership.
    reported: Option<(u64, Option<ReplicaId>, State)>,
}

codec_struct! {
    Common {
        config, process, now, random, peers, outbox, term, vote, committed, log, standing, replaced_in, lost_up_to, leader,
        leaderless_terms, follower, reads, last_contact, promised_until, election_at, heartbeat_at, own_timing, group_timing,
        no_step_down_before, disk, has_disk_space, is_apply_stalled, applying, out, reported
     }
}

impl Raft {
    /// Creates a follower from what its storage has kept.
    ///
    /// # Errors
    /// If the timeouts in `config` can't work together.
    pub fn new(config: Config, mut restored: Restored, now: Now) -> Result<Self, ConfigError> {
        config.timing.check_consistency()?;
        let memberships = mem::take(&mut restored.memberships);
        let hard_state = restored.hard_state;
        let longest_promise = config.leases.map_or(0, |leases| nanos(leases.longest));
        let log = Log::new(restored);
        let mut common = Common {
            process: config.boot ^ config.directory_id.rotate_left(32),
            now,
            random: Random::new(&config),
            peers: BTreeMap::new(),
            outbox: Outbox::new(config.boot),
            term: hard_state.term,
            vote: hard_state.vote,
            committed: hard_state
                .committed
                .clamp(log.base().index, log.last().index),
            log,
            standing: Standing::new(&hard_state),
            replaced_in: hard_state.replaced_in,
            lost_up_to: hard_state.lost_up_to,
            leader: None,
            leaderless_terms: 0,
            follower: FollowerState::default(),
            reads: Reads::default(),
            last_contact: now.monotonic,
            promised_until: now.monotonic + longest_promise,
            election_at: u64::MAX,
            heartbeat_at: u64::MAX,
            own_timing: config.timing,
            group_timing: None,
            no_step_down_before: None,
            disk: Disk::default(),
            has_disk_space: true,
            is_apply_stalled: false,
            applying: VecDeque::new(),
            out: Outputs::default(),
            reported: None,
            config,
        };
        common.enter_membership(&common.log.membership().clone());
        for entry in memberships {
            common.append_if_membership(&entry);
        }
        common.follow_group_timing();
        common.update_replaced();
        common.update_was_member();
        if common.log.membership().voters().eq([common.config.id]) {
            // The only voter need not wait for a leader.
            common.election_at = now.monotonic;
        } else {
            common.reset_election_timer();
        }
        common.begin_bootstrap();
        common.report_replacement();
        common.report_divergence();
        let state = ServerState::Follower;
        Ok(Self { common, state })
    }

    /// Takes in something that has happened.
    pub fn step(&mut self, now: Now, input: Input) {
        self.common.update_time(now);
        let common = &mut self.common;
        match input {
            Input::Wake => self.wake(),
            Input::Message(message) => self.handle_message(message),
            Input::Propose { number, proposal } => self.propose(number, proposal),
            Input::Read(ticket) => common.read(ticket),
            Input::Ask(number, question) => common.ask(number, question),
            Input::Answer(question, answer) => self.answer(&question, answer),
            Input::Flushed(write) => self.flushed(write),
            Input::Applied(index) => common.applied(index),
            Input::Fetched(to, entries) => {
                self.if_leader(|leader, common| leader.handle_fetched(common, to, entries.into()));
            }
            Input::SetTiming(timing) => common.set_own_timing(timing),
            Input::Compact(index) => common.compact(index),
            Input::SnapshotStored(base) => self.snapshot_stored(base),
            Input::HasDiskSpace(has_disk_space) => common.has_disk_space = has_disk_space,
            Input::ApplyStalled(is_stalled) => common.is_apply_stalled = is_stalled,
            Input::Unreachable(peer) => {
                self.if_leader(|leader, _| leader.handle_unreachable(peer));
            }
            Input::TransferLeadership(to) => {
                self.if_leader(|leader, common| leader.transfer_leadership(common, to));
            }
        }
    }

    /// Takes all that is to be done now. New entries are sent here, so that all proposals since the last call leave
    /// together.
    pub fn outputs(&mut self, now: Now) -> Outputs {
        self.common.update_time(now);
        let state = self.state();
        let common = &mut self.common;
        common.follow_group_timing();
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
            common.update_was_member();
            common.update_replaced();
        }
        common.apply_committed();
        common.report_leadership(state);
        let cache_bytes_max = common.config.cache_bytes_max;
        common.log.shrink_cache(cache_bytes_max, common.committed);
        mem::take(&mut common.out)
    }

    /// Returns when [`Input::Wake`] is due, on the monotonic clock. `u64::MAX` means never.
    pub fn deadline(&self) -> u64 {
        self.common.election_at.min(self.common.heartbeat_at)
    }

    fn wake(&mut self) {
        if self.common.standing.diverged_at().is_some() {
            (self.common.heartbeat_at, self.common.election_at) = (u64::MAX, u64::MAX);
            return;
        }
        let now = self.common.now.monotonic;
        if now >= self.common.heartbeat_at {
            self.common.heartbeat_at = u64::MAX;
            self.heartbeat_timeout();
        }
        if now >= self.common.election_at {
            self.election_timeout();
        }
    }

    fn heartbeat_timeout(&mut self) {
        let common = &mut self.common;
        let ServerState::Leader(leader) = &mut self.state else {
            common.ask_initial_members();
            common.reads.repeat_request();
            return;
        };
        if let Some(reason) = leader.reason_to_step_down(common) {
            common.out.events.push(RaftEvent::SteppedDown(reason));
            common.check_own_removal();
            self.become_follower(self.common.term, None);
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
        if self.common.standing.diverged_at().is_some() {
            return;
        }
        match self.common.admit(&message) {
            Err(reason) => return self.ignore(&message, reason),
            Ok(true) => self.if_leader(|leader, common| leader.handle_restart(common, from)),
            Ok(false) => {}
        }
        match message.body {
            // These are handled in any term. A candidate's higher term is not always adopted (rule 6).
            Body::RequestVote(request) => {
                self.common.tell_if_removed(from, message.from_directory_id);
                self.handle_request_vote(from, term, request);
            }
            Body::Removed(version) => self.common.handle_removed(version),
            Body::LaterStart(boot) => self.common.handle_later_start(boot),
            Body::Replaced(version) => self.common.handle_replaced(version),
            // Its directory is bound by now.
            Body::Renew { .. } => {}
            // All others belong to their sender's term (Raft, section 5.1).
            body if term < self.common.term => self.common.reject_former_term(from, body),
            body => {
                if self.adopt_term(from, term, body.is_from_leader()) {
                    self.handle_in_term(from, body);
                }
            }
        }
    }

    /// Reports a message that doesn't count (rule 7), and helps its sender or this replica to count again.
    fn ignore(&mut self, message: &Message, reason: IgnoreReason) {
        let (common, from) = (&mut self.common, message.from);
        common.out.events.push(RaftEvent::Ignored(from, reason));
        match (reason, &message.body) {
            (IgnoreReason::FormerBoot, _) => common.tell_later_start(from),
            // An initial member whose data directory was wiped learns that only by the answer.
            (IgnoreReason::SenderDirectoryId, Body::RequestVote(_)) => {
                common.tell_if_replaced(from, message.from_directory_id);
            }
            (IgnoreReason::SenderDirectoryId, _) => {
                self.if_leader(|leader, common| leader.handle_renew(common, message));
            }
            (IgnoreReason::RecipientDirectoryId, _) => common.ask_for_renewal(message),
            _ => {}
        }
    }

    /// Enters the term of a message, if it is higher. Returns whether the message may be handled.
    ///
    /// One message raises the term by [`TERM_STEP_MAX`] at most. Otherwise a single forged message could use up all terms,
    /// and nobody would ever be elected again. A replica that was away for long reaches the others' term with their next
    /// heartbeats. A new replica has no term to lose, and takes its first leader's.
    pub(crate) fn adopt_term(&mut self, from: ReplicaId, term: u64, is_from_leader: bool) -> bool {
        if term > self.common.term {
            self.if_leader(|leader, common| {
                let reason = leader.reason_to_follow(from);
                common.out.events.push(RaftEvent::SteppedDown(reason));
            });
        }
        let is_first = self.common.term == 0 && is_from_leader && term < PLAUSIBLE_MAX;
        if self.common.is_distant(term) && !is_first {
            self.become_follower(self.common.term + TERM_STEP_MAX, None);
            let event = RaftEvent::Ignored(from, IgnoreReason::DistantTerm);
            self.common.out.events.push(event);
            return false;
        }
        if term > self.common.term {
            self.become_follower(term, None);
        }
        true
    }

    /// Handles a message whose sender has the same term.
    fn handle_in_term(&mut self, from: ReplicaId, body: Body) {
        let common = &mut self.common;
        if let ServerState::Leader(leader) = &mut self.state {
            return leader.handle(common, from, body);
        }
        match body {
            Body::AppendEntries(append) => {
                self.follow_leader(from);
                if let Err(at) = self.common.handle_append_entries(from, append) {
                    self.diverge(at);
                }
            }
            Body::Heartbeat(heartbeat) => {
                self.follow_leader(from);
                self.common.handle_heartbeat(heartbeat);
            }
            Body::RequestVoteReply(reply) => self.handle_request_vote_reply(from, reply),
            Body::InstallSnapshot(piece) => self.handle_install_snapshot(from, piece),
            Body::BeginLogAfter(base) => self.handle_begin_log_after(from, *base),
            Body::ForwardRefused(number, refusal) => common.out.refused.push((number, refusal)),
            Body::ReadIndexReply { number, index } => common.handle_read_index_reply(number, index),
            Body::Answer(number, answer) => common.out.answers.push((number, answer)),
            Body::TimeoutNow => self.handle_timeout_now(from),
            // Only leaders handle these.
            Body::AppendEntriesReply(_) | Body::InstallSnapshotReply(_) => {}
            Body::Forward(_) | Body::ReadIndex(_) | Body::Ask(..) => {}
            // These are handled in any term, before this function.
            Body::RequestVote(_) | Body::LaterStart(_) => {}
            Body::Removed(_) | Body::Replaced(_) | Body::Renew { .. } => {}
        }
    }

    /// The sender leads this term and is alive.
    fn follow_leader(&mut self, leader: ReplicaId) {
        self.become_follower(self.common.term, Some(leader));
        // The leader knows this data directory, or none with this id yet.
        self.common.end_bootstrap();
        self.common.last_contact = self.common.now.monotonic;
        self.common.leaderless_terms = 0;
        self.common.reset_election_timer();
    }

    /// Does something that only a leader does.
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

    /// Whether a term is further above this replica's than one message may raise it.
    pub(crate) fn is_distant(&self, term: u64) -> bool {
        term > self.term + TERM_STEP_MAX
    }

    /// Reports the term, the leader and the server state if one of them has changed.
    fn report_leadership(&mut self, state: State) {
        let (term, leader) = (self.term, self.leader);
        if self.reported.replace((term, leader, state)) != Some((term, leader, state)) {
            self.out.events.push(RaftEvent::Leadership {
                term,
                leader,
                state,
            });
        }
    }
}
