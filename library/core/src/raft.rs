//! The entry point of the algorithm, which routes each input and message to its handler.

use core::mem;

use crate::extensions::health::FailedTerms;
use crate::extensions::leases::Promise;
use crate::extensions::lost_data::LostData;
use crate::extensions::timeouts::{self, TimingSource};
use crate::extensions::witness;
use crate::figure2::follower::FollowerState;
use crate::figure2::leader::Leader;
use crate::figure2::server::{Common, ServerState};
use crate::message::Body;
use crate::thesis::catch_up;
use crate::thesis::reads::Reader;
use crate::thesis::{queries, snapshot};
use crate::{
    Config, ConfigError, IgnoreReason, Input, MemberId, Message, Now, Outputs, RaftEvent,
    ReplicaId, Restored, State, TransferReason,
};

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
    // Figure 2.
    pub(crate) common: Common,
    pub(crate) state: ServerState,
    /// It outlives the follower state, because a pre-vote does not change the term.
    pub(crate) follower: FollowerState,

    // Thesis and extensions.
    pub(crate) is_removed: bool,
    pub(crate) promise: Promise,
    pub(crate) lost_data: LostData,
    pub(crate) timing: TimingSource,
    pub(crate) failed_terms: FailedTerms,

    /// The term, leader and state in the last `Leadership` event.
    reported: Option<(u64, Option<ReplicaId>, State)>,
}

impl Raft {
    /// Creates a follower from the state restored from storage.
    ///
    /// # Errors
    ///
    /// Fails if the timeouts in `config` are invalid.
    pub fn new(config: Config, restored: Restored, now: Now) -> Result<Self, ConfigError> {
        config.timing.check_consistency()?;
        let lost_data = LostData::new(&restored.hard_state);
        let mut common = Common::new(config, restored, now);
        let mut timing = TimingSource::new(common.config.timing);
        timing.follow_membership(&mut common);
        if common.membership().voting_ids().eq([common.config.id]) {
            // A sole voter does not need to wait for a leader.
            common.election_timer.start(now.monotonic);
        } else {
            common.reset_election_timer();
        }
        lost_data.report_divergence(&mut common);
        Ok(Self {
            state: ServerState::Follower,
            follower: FollowerState::default(),
            is_removed: false,
            promise: Promise::at_startup(&common),
            lost_data,
            timing,
            failed_terms: FailedTerms::default(),
            reported: None,
            common,
        })
    }

    /// Processes one input.
    pub fn step(&mut self, now: Now, input: Input) {
        self.observe_time(now);
        let common = &mut self.common;
        match input {
            // Figure 2.
            Input::Wake => self.wake(),
            Input::Message(message) => self.receive(*message),
            Input::Propose { number, proposal } => self.propose(number, proposal),
            Input::Synced(write) => self.handle_synced(write),
            Input::Applied(index) => common.handle_applied(index),
            // Thesis.
            Input::Read(ticket) => self.read(ticket),
            Input::Query(number, query) => self.query_leader(number, query),
            Input::Answer(query, answer) => self.answer(&query, answer),
            Input::Compact(index) => snapshot::compact(common, index),
            Input::SnapshotStored(base) => self.handle_snapshot_stored(base),
            Input::Fetched(to, entries) => {
                self.if_leader(|leader, common| leader.handle_fetched(common, to, entries.into()));
            }
            Input::Unreachable(peer) => {
                self.if_leader(|leader, common| leader.handle_unreachable(common, peer));
            }
            Input::TransferLeadership(to) => self.request_transfer(to),
            // Extensions.
            Input::SetTiming(timing) => self.timing.set_own(common, timing),
            Input::PeerRoundTrip(round_trip) => common.timeouts.set_peer_round_trip(round_trip),
            Input::Crashed(peer) => self.handle_crash(peer),
            Input::HasDiskSpace(has_space) => common.health.set_disk_full(!has_space),
            Input::ApplyPaused(is_paused) => common.health.set_apply_paused(is_paused),
            Input::Slow(is_slow) => common.health.set_slow(is_slow),
            Input::TransferToFaster(to) => self.if_leader(|leader, common| {
                leader.transfer_leadership(common, Some(to), TransferReason::Slow);
            }),
        }
    }

    /// Takes the pending outputs. New entries are replicated here, so that all proposals since the
    /// last call are sent as one batch.
    pub fn outputs(&mut self, now: Now) -> Outputs {
        self.update_time(now);
        self.timing.follow_membership(&mut self.common);
        self.persist();
        if let ServerState::Leader(leader) = &mut self.state {
            leader.begin_read_round(&mut self.common);
            leader.replicate(&mut self.common);
        } else {
            self.request_read_index();
            self.acknowledge();
            self.prepare_acknowledgement();
        }
        self.common.apply_committed();
        self.report_leadership();
        let common = &mut self.common;
        let max_cache_bytes = common.config.max_cache_bytes;
        common
            .log
            .shrink_cache(max_cache_bytes, common.commit_index);
        mem::take(&mut common.out)
    }

    /// Returns when [`Input::Wake`] is due, on the monotonic clock, or `None` if no timer is
    /// running.
    pub fn deadline(&self) -> Option<u64> {
        let common = &self.common;
        let read_round = common.reads.next_round_at(common);
        let deadlines = [
            common.election_timer.0,
            common.heartbeat_timer.0,
            read_round,
            self.next_commit_notice_at(),
        ];
        deadlines.into_iter().flatten().min()
    }

    pub(crate) fn observe_time(&mut self, now: Now) {
        self.if_leader(|leader, common| timeouts::detect_pause(common, &mut leader.peers, now));
        self.update_time(now);
    }

    fn update_time(&mut self, now: Now) {
        let monotonic = self.common.now.monotonic.max(now.monotonic);
        self.common.now = Now { monotonic, ..now };
    }

    /// Handles the timers that have expired.
    fn wake(&mut self) {
        if self.lost_data.has_diverged() {
            self.common.heartbeat_timer.stop();
            self.common.election_timer.stop();
            return;
        }
        let now = self.common.now.monotonic;
        if self.common.heartbeat_timer.is_due(now) {
            self.common.heartbeat_timer.stop();
            self.tick();
        }
        if self.common.election_timer.is_due(now) {
            self.handle_election_timeout();
        }
    }

    /// Performs the periodic work, once per heartbeat interval.
    fn tick(&mut self) {
        if !self.is_leader() {
            return self.common.reads.repeat_request();
        }
        self.check_quorum();
        self.if_leader(|leader, common| {
            leader.check_transfer(common);
            leader.resume_changes(common);
            leader.transfer_to_higher_priority(common);
            catch_up::advance_rounds(common, &mut leader.peers);
            witness::update_compactions(common, &mut leader.peers);
            leader.handle_heartbeat_timeout(common);
        });
    }

    /// Performs the work that does not depend on the term of a message, and then handles it.
    fn receive(&mut self, message: Message) {
        let from = message.from;
        if self.lost_data.has_diverged() {
            return;
        }
        if self.is_misdirected(&message) {
            let event = RaftEvent::Ignored(from.replica, IgnoreReason::RecipientMismatch);
            return self.common.report(event);
        }
        // The sender need not be a known member. It may be new, and may even be the leader.
        self.if_leader(|leader, common| {
            leader.detect_restart(common, from, message.process);
            let peers = &mut leader.peers;
            leader.late_entries.detect(common, peers, &message);
        });
        let common = &mut self.common;
        match &message.body {
            Body::RequestVote(_) => self.notify_if_removed(from),
            // A reply is not measured if a leader was elected without waiting for it.
            Body::RequestVoteReply(reply) if common.leader.is_none() => {
                let timing = common.config.timing;
                let now = common.now.monotonic;
                common.timeouts.measure_vote(timing, now, reply.sent);
            }
            &Body::Removed {
                committed,
                is_replaced,
            } => return self.handle_removed(committed, is_replaced),
            Body::Ping(_) | Body::Pong(..) | Body::Join(_) | Body::JoinReply(_) => return,
            _ => {}
        }
        self.handle_message(message);
    }

    /// Routes a message from the current term.
    pub(crate) fn dispatch(&mut self, message: Message) {
        let Message { from, process, .. } = message;
        match message.body {
            // For the leader.
            Body::AppendEntriesReply(reply) => self.if_leader(|leader, common| {
                leader.handle_append_entries_reply(common, from, reply);
            }),
            Body::InstallSnapshotReply(reply) => {
                self.if_leader(|leader, common| leader.handle_snapshot_reply(common, from, reply));
            }
            Body::Forward(forward) => self.if_leader_of(from, |leader, common| {
                leader.handle_forward(common, from, process, forward);
            }),
            Body::ReadIndex(number) => {
                self.if_leader_of(from, |_, common| {
                    common.reads.add(Reader::Follower(from, number))
                });
            }
            Body::Query(number, query) => {
                self.if_leader_of(from, |_, common| {
                    queries::queue(common, from, number, query)
                });
            }
            Body::Transfer(to) => self.if_leader_of(from, |leader, common| {
                leader.transfer_leadership(common, to, TransferReason::Requested);
            }),
            // For followers and candidates.
            _ if self.is_leader() => {}
            Body::AppendEntries(request) => self.handle_append_entries(from, request),
            Body::Heartbeat(heartbeat) => self.handle_heartbeat(from, heartbeat),
            Body::RequestVoteReply(reply) => self.handle_request_vote_reply(from, reply),
            Body::InstallSnapshot(chunk) => self.handle_install_snapshot(from, chunk),
            Body::BeginLogAfter(base) => self.handle_begin_log_after(from, *base),
            Body::ForwardRejected(number, why) => self.common.out.rejected.push((number, why)),
            Body::ReadIndexReply { number, index } => self.handle_read_index_reply(number, index),
            Body::Answer(number, answer) => self.common.out.answers.push((number, answer)),
            Body::TimeoutNow => self.handle_timeout_now(from),
            Body::Stopped => self.handle_crash(from),
            // These are handled in any term, or by the caller.
            Body::RequestVote(_) | Body::Removed { .. } => {}
            Body::Ping(_) | Body::Pong(..) | Body::Join(_) | Body::JoinReply(_) => {}
        }
    }

    /// Stops supporting a leader that has probably crashed. A false report is harmless, because the
    /// other voters reject the pre-vote, and the next heartbeat restores the leader.
    fn handle_crash(&mut self, peer: MemberId) {
        if self.common.leader == Some(peer) && !self.is_leader() {
            self.become_follower(self.common.current_term, None);
            let earliest = self.promise.expires_at(&self.common);
            timeouts::schedule_early_election(&mut self.common, peer, earliest);
        }
    }

    /// Emits an event if the term, the leader or the server state has changed.
    fn report_leadership(&mut self) {
        let term = self.term();
        let leader = self.common.leader_id();
        let state = self.state();
        if self.reported.replace((term, leader, state)) != Some((term, leader, state)) {
            self.common.report(RaftEvent::Leadership {
                term,
                leader,
                state,
            });
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        matches!(self.state, ServerState::Leader(_))
    }

    /// Calls `act` if this replica is the leader.
    pub(crate) fn if_leader(&mut self, act: impl FnOnce(&mut Leader, &mut Common)) {
        if let ServerState::Leader(leader) = &mut self.state {
            act(leader, &mut self.common);
        }
    }

    /// Calls `act` if this replica is the leader and `peer` is a member.
    fn if_leader_of(&mut self, peer: MemberId, act: impl FnOnce(&mut Leader, &mut Common)) {
        self.if_leader(|leader, common| {
            if leader.peers.contains_key(&peer) {
                act(leader, common);
            }
        });
    }
}
