//! The engine, which connects the Raft core to pending requests. This file contains the main loop.

mod addresses;
pub(crate) mod admission;
mod batching;
mod leader_timers;
mod member_file_timer;
mod pause_detector;
mod setup;
mod snapshots;
mod stop;
mod users;

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use littleraft_core::message::Body;
use littleraft_core::{
    Apply, Codec, EntryKind, Input, LogId, MemberId, Message, Now, Raft, RaftEvent, State, Write,
};

use self::batching::ProposalBatch;
use self::leader_timers::LeaderTimers;
use self::member_file_timer::MemberFileTimer;
use self::pause_detector::PauseDetector;
use crate::addresses::AddressBook;
use crate::backlog::Backlog;
use crate::config::EngineConfig;
use crate::corruption::Corruption;
use crate::error::{Rejected, StopReason, Unavailable};
use crate::file_worker::FileWork;
use crate::health::Health;
use crate::inputs::{EngineInput, TransferRequest};
use crate::log_writer::LogWork;
use crate::machine::applier::{Applied, ApplyWork, Batch, entries_in_range};
use crate::machine::cluster_clock::ClusterClock;
use crate::machine::digests::DigestCommand;
use crate::outputs::EngineOutputs;
use crate::raw::RawStateMachine;
use crate::requests::changes::Changes;
use crate::requests::deadlines::Deadlines;
use crate::requests::leader_queries::LeaderQueries;
use crate::requests::numbers::NumberGenerator;
use crate::requests::proposals::{Proposals, Submission};
use crate::requests::reads::Reads;
use crate::snapshots::compaction::Compaction;
use crate::snapshots::snapshot_sender::SnapshotSender;
use crate::telemetry::collector::EventCollector;
use crate::time::{after, is_due};

/// The sans-I/O logic of one replica: the Raft core and its pending requests. See the crate
/// documentation for how to drive it.
pub struct Engine<M: RawStateMachine> {
    pub(crate) raft: Raft,
    clock: ClusterClock,
    config: EngineConfig,
    events: EventCollector,
    batch: ProposalBatch<EngineInput<M>>,
    pause_detector: PauseDetector,
    /// The monotonic time of the last step.
    stepped_at: u64,

    // Pending requests and their deadlines.
    proposals: Proposals<M::Response>,
    reads: Reads<M>,
    /// Pending leader queries (`Replica::query_leader`).
    queries: LeaderQueries,
    changes: Changes,
    /// Leadership transfers, each with the leader at the time of the request.
    transfers: Vec<(TransferRequest, MemberId)>,
    /// The deadlines that callers have chosen.
    deadlines: Deadlines,
    /// The other deadlines, which are extended while the network is slow.
    default_deadlines: Deadlines,
    /// Generates request numbers for everything except user commands: leader queries, membership
    /// changes and internal entries.
    numbers: NumberGenerator,

    /// The last observed term and leader.
    leadership: (u64, Option<MemberId>),
    /// Set while this replica is the leader.
    leader_timers: Option<LeaderTimers>,
    /// The last rejection of this replica's connection by a peer. Cleared when a leader is known.
    rejected: Option<Rejected>,
    /// The last index that was passed to the applier. `applied` holds the progress that the applier
    /// last reported.
    applying: u64,
    applied: Applied,
    backlog: Backlog,
    pub(crate) health: Health,
    has_digests: bool,

    addresses: AddressBook,
    others_form_majority: bool,
    /// The recent warnings about misconfigured peers, and when each may be repeated.
    peer_warnings: BTreeMap<String, u64>,
    compaction: Compaction,
    snapshot_sender: SnapshotSender,
    /// The time at which an incoming snapshot is considered abandoned, unless a chunk arrives.
    snapshot_abandoned_at: Option<u64>,

    /// Set if repairs are enabled.
    member_file: Option<MemberFileTimer>,
    /// The corruption whose repair waits until the other members form a majority.
    unreadable: Option<Corruption>,
    /// The reason of a requested stop, and the deadline of its leadership transfer.
    stopping: Option<(StopReason, u64)>,
    outputs: EngineOutputs<M>,
}

littleraft_core::impl_debug!(Engine<M: RawStateMachine>);

impl<M: RawStateMachine> Engine<M> {
    /// Processes the inputs, and returns the resulting work. A busy leader holds proposals back for
    /// its next batch.
    pub fn step(
        &mut self,
        now: Now,
        inputs: impl IntoIterator<Item = EngineInput<M>>,
    ) -> EngineOutputs<M> {
        self.stepped_at = now.monotonic;
        for input in inputs {
            if !input.is_urgent() {
                self.batch.push(input);
                continue;
            }
            if !input.may_overtake() {
                self.submit_batch(now);
            }
            self.handle(now, input);
        }
        if self.raft.durable() >= self.raft.last().index {
            self.batch.synced(now.monotonic);
        }
        if self.batch_deadline(now.monotonic).is_none() {
            self.submit_batch(now);
        }
        // The timers fire last, because after a pause the inputs include the leader's heartbeats.
        if !self.pause_detector.must_defer(now, &self.raft) {
            self.wake(now);
        }
        self.take_outputs(now)
    }

    /// Returns the monotonic time at which [`step`](Self::step) must be called without an input.
    pub fn deadline(&self) -> Option<u64> {
        let deferred_until = self.pause_detector.deferred_until;
        let batch = self
            .batch_deadline(self.stepped_at)
            .unwrap_or(self.stepped_at);
        let deadlines = [
            self.next_timer().map(|at| at.max(deferred_until)),
            (!self.batch.is_empty()).then_some(batch),
            self.snapshot_abandoned_at,
            self.member_file
                .as_ref()
                .and_then(MemberFileTimer::deadline),
            self.stopping.as_ref().map(|(_, deadline)| *deadline),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns the time until which only [urgent](EngineInput::is_urgent) inputs need a step.
    pub fn batch_deadline(&self, now: u64) -> Option<u64> {
        let raft = &self.raft;
        let is_replicating = raft.state() == State::Leader && raft.committed() < raft.last().index;
        self.batch.open_until(now).filter(|_| is_replicating)
    }

    fn submit_batch(&mut self, now: Now) {
        let mut batch = mem::take(&mut self.batch);
        batch
            .take(now.monotonic)
            .for_each(|proposal| self.handle(now, proposal));
        self.batch = batch;
    }

    /// Processes one input without batching. The next [`step`](Self::step) returns its outputs.
    pub fn handle(&mut self, now: Now, input: EngineInput<M>) {
        let now = self.clock.tick(now);
        match input {
            EngineInput::Propose(submission) => self.propose(now, submission),
            EngineInput::Read(task) => self.read(now, None, task),
            EngineInput::ReadAtLeast(index, task) => self.read(now, Some(index), task),
            EngineInput::Query(query, answer) => self.query_leader(now, query, answer),
            EngineInput::ChangeMembers(change) => self.change_members(now, *change),
            EngineInput::TransferLeadership(request) => self.transfer_leadership(now, request),
            EngineInput::Applied(applied) => self.applied(now, applied),
            EngineInput::SnapshotSaved(base) => self.snapshot_saved(now, base),
            EngineInput::ChunkStored(chunk) => self.chunk_stored(now, chunk),
            EngineInput::SnapshotRead(to, reading) => self.handle_snapshot_read(now, to, reading),
            EngineInput::Rejected(rejected) => self.rejected(rejected),
            EngineInput::Initialize(_) => {}
            EngineInput::Stop(reason) => self.begin_stop(now, reason),
            EngineInput::Unreadable(corruption) => self.postpone_repair(corruption),
            EngineInput::MembersRecorded(is_written) => {
                if let Some(timer) = &mut self.member_file {
                    timer.finished(now.monotonic, is_written);
                }
            }
            EngineInput::Raft(Input::Message(message)) => self.message(now, message),
            EngineInput::Raft(input) => {
                if let Input::Unreachable(peer) = input {
                    self.addresses.handle_unreachable(now.monotonic, peer);
                    self.update_majority();
                }
                if let Input::HasDiskSpace(has_space) = input {
                    self.outputs.apply.push(ApplyWork::DiskFull(!has_space));
                }
                self.events.inspect_input(&input);
                self.raft.step(now, input);
            }
        }
    }

    fn propose(&mut self, now: Now, submission: Submission<M::Response>) {
        let timeout = submission.timeout.unwrap_or(self.config.timeout);
        if self.apply_wait() > timeout {
            let reject = move || submission.waiter.fail(Unavailable::Busy.into());
            return self.outputs.ended.add(reject);
        }
        let deadlines = match submission.timeout {
            Some(_) => &mut self.deadlines,
            None => &mut self.default_deadlines,
        };
        deadlines.add(after(now, timeout), submission.waiter.wait().expirable());
        let ended = &mut self.outputs.ended;
        self.proposals.add(submission, ended);
        self.proposals.send(now, &mut self.raft, ended);
    }

    /// Estimates how long a new proposal would wait for the local state machine.
    fn apply_wait(&self) -> Duration {
        // Entries that a received snapshot covers are never applied.
        let applied = self.applied.index.max(self.raft.base().index);
        // This replica's own proposals may not be in its log yet.
        let last_own = self.applying + self.proposals.open() as u64;
        self.backlog
            .wait(applied, self.raft.last().index.max(last_own))
    }

    /// Fires the timers that are due at `now`, if any.
    pub(crate) fn wake(&mut self, now: Now) {
        if !is_due(self.next_timer(), now) {
            return;
        }
        let now = self.clock.tick(now);
        self.raft.step(now, Input::Wake);
        if is_due(self.queries.repeat_at(), now) {
            self.queries.repeat(now, &mut self.raft);
        }
        self.fire_leader_timers(now);
        self.compact(now);
    }

    fn next_timer(&self) -> Option<u64> {
        let deadlines = [
            self.raft.deadline(),
            self.next_expiry(),
            self.proposals.send_at(&self.raft),
            self.changes.send_at(&self.raft),
            self.queries.repeat_at(),
            self.leader_timers_due(),
            self.addresses.deadline(),
            self.snapshot_sender.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns the work that results from the inputs so far.
    pub(crate) fn take_outputs(&mut self, now: Now) -> EngineOutputs<M> {
        let now = self.clock.tick(now);
        self.handle_leader_change(now);
        self.check_health(now);
        self.proposals
            .send(now, &mut self.raft, &mut self.outputs.ended);
        self.changes.send(now, &mut self.raft, &mut self.numbers);
        self.reads.send(now, &mut self.raft);
        self.pass_on_outputs(now);
        self.health.observe(now.monotonic, &self.raft);
        self.update_addresses(now);
        self.changes
            .complete_decided(now, &self.raft, &mut self.outputs.ended);
        // Check the deadlines last, so that a request whose outcome has just become known does not
        // time out.
        self.expire(now);
        self.check_stop(now);
        if let Some(timer) = &mut self.member_file {
            self.outputs.record_members = timer.poll(now.monotonic, self.raft.membership().version);
        }
        self.outputs.events = self.events.take(&self.raft);
        mem::take(&mut self.outputs)
    }

    /// Evaluates the previous round of pings, just before the next one.
    fn check_health(&mut self, now: Now) {
        if is_due(self.addresses.deadline(), now)
            && let Some(event) = self.health.check(now, &mut self.raft)
        {
            self.events.add(event);
        }
    }

    /// Forwards the core's outputs, and completes the requests that they resolve.
    fn pass_on_outputs(&mut self, now: Now) {
        let raft = self.raft.outputs(now);
        self.outputs.messages.extend(raft.messages);
        self.outputs
            .files
            .extend(raft.fetch.into_iter().map(FileWork::Fetch));
        self.receive_snapshot(now, raft.chunks);
        self.send_snapshots(now, raft.snapshot_replies);
        raft.events
            .into_iter()
            .for_each(|event| self.event(now, event));
        for (number, rejection) in raft.rejected {
            self.proposal_rejected(now, number, rejection);
        }
        // The order matters: an entry is written before it is applied, and a snapshot is installed
        // before the entries that follow it.
        let was_idle = self.applying <= self.applied.index;
        if let Some(write) = raft.write {
            if let Some(last) = write.entries.last() {
                self.backlog.appended(now, last);
            }
            self.write(write, raft.acknowledgement);
        }
        if let Some(base) = raft.install {
            self.install(base);
        }
        self.apply_between_reads(raft.apply);
        if was_idle {
            self.backlog.start_window(now);
        }
        for (ticket, index) in raft.reads {
            self.read_answered(ticket, index);
        }
        for (number, answer) in raft.answers {
            self.queries
                .answered(number, answer, &mut self.outputs.ended);
        }
        raft.queries
            .into_iter()
            .for_each(|query| self.queries.add(query));
        let ready = self.reads.ready(self.applying).map(ApplyWork::Read);
        self.outputs.apply.extend(ready);
        let ready = self
            .queries
            .ready(self.applying)
            .map(ApplyWork::LeaderQuery);
        self.outputs.apply.extend(ready);
    }

    /// Passes new entries to the log writer, and notes which of them are this replica's proposals.
    fn write(&mut self, write: Write, acknowledgement: Option<Box<Message>>) {
        for entry in write.entries.iter() {
            self.proposals.appended(entry);
            self.changes.appended(entry);
        }
        self.outputs.write = Some(LogWork {
            write,
            acknowledgement,
        });
    }

    /// Passes a batch to the applier. A batch that will take long to apply is split at the indices
    /// of pending reads, so that later entries do not delay those reads.
    fn apply_between_reads(&mut self, apply: Apply) {
        let (Some(last), Some(slice)) = (apply.last(), self.backlog.entries_per_slice()) else {
            return self.apply(apply);
        };
        let mut first = 0;
        while let Some(index) = self.reads.first_index() {
            let end = index.max(self.applying + slice.max(1));
            if end >= last {
                break;
            }
            self.apply(entries_in_range(&apply, first..=end));
            let ready = self.reads.ready(end).map(ApplyWork::Read);
            self.outputs.apply.extend(ready);
            first = end + 1;
        }
        self.apply(match first {
            0 => apply,
            _ => entries_in_range(&apply, first..=last),
        });
    }

    /// Passes committed entries and their waiters to the applier.
    fn apply(&mut self, apply: Apply) {
        let Some(last) = apply.last() else { return };
        assert!(last > self.applying, "entry {last} was applied twice");
        self.applying = last;
        let last = LogId::new(last, self.raft.term_at(last).unwrap_or(0));
        let waiters = self.proposals.committed(last, &self.raft);
        self.outputs
            .apply
            .push(ApplyWork::Batch(Batch { apply, waiters }));
    }

    fn applied(&mut self, now: Now, applied: Applied) {
        let entries = applied.index.saturating_sub(self.applied.index);
        let remaining = self.raft.committed().saturating_sub(applied.index);
        let is_idle = applied.index >= self.applying;
        self.backlog.applied(now, entries, remaining, is_idle);
        self.applied = applied;
        self.compaction.applied(applied.index, applied.bytes);
        self.compaction.free_bytes = applied.free_bytes;
        if let Some(report) = applied.digest_report {
            let command = DigestCommand::Report(self.raft.config().id.replica, report);
            self.propose_internal(now, EntryKind::Digest, command.to_bytes());
        }
        self.raft.step(now, Input::Applied(applied.index));
        if let Some(index) = applied.verified {
            self.compaction.verified(index);
            self.compact(now);
        }
        if let Some(durable) = applied.durable {
            self.compaction.stored(durable);
            self.compact(now);
        }
    }

    fn message(&mut self, now: Now, message: Box<Message>) {
        let (from, term) = (message.from, message.term);
        let time = match &message.body {
            Body::Ping(ping) => return self.handle_ping(now, &message, ping),
            Body::Pong(ping, found) => return self.handle_pong(now, &message, ping, found),
            Body::Join(_) => return self.answer_join(now, message),
            Body::JoinReply(_) => return,
            Body::AppendEntries(append) => Some(append.time),
            _ => None,
        };
        // The lost predecessor of this data directory receives messages until it has been replaced.
        let own = self.raft.config();
        if (message.cluster, message.to.replica) == (own.cluster, own.id.replica)
            && message.to != own.id
        {
            return;
        }
        // The core ignores and reports such a message, so nothing else may act on it.
        if self.raft.is_misdirected(&message) {
            return self.raft.step(now, Input::Message(message));
        }
        self.raft.step(now, Input::Message(message));
        // Check whether the sender is the leader only after the core has processed the message,
        // because the message itself may have established the sender as leader.
        let is_leaders = (self.raft.leader(), self.raft.term()) == (Some(from), term);
        if let Some(time) = time.filter(|_| is_leaders) {
            self.clock.follow(time);
        }
    }

    fn event(&mut self, now: Now, event: RaftEvent) {
        if let RaftEvent::FollowerMatched(_) = event {
            self.schedule_digest_comparison(now);
        }
        self.outputs.stop = self.outputs.stop.take().or(match event {
            RaftEvent::Removed => Some(StopReason::Removed),
            RaftEvent::ClusterLostEntries(at) => Some(StopReason::ClusterLostEntries { at }),
            RaftEvent::Replaced => Some(StopReason::Replaced),
            _ => None,
        });
        self.events.inspect_event(event);
    }

    fn rejected(&mut self, rejected: Rejected) {
        if self.raft.leader().is_none() {
            self.rejected = Some(rejected);
        }
    }

    /// Handles a change of leader or term, if there was one.
    fn handle_leader_change(&mut self, now: Now) {
        let (term, leader) = (self.raft.term(), self.raft.leader());
        if mem::replace(&mut self.leadership, (term, leader)) != (term, leader) {
            self.rejected.take_if(|_| leader.is_some());
            let leads = leader == Some(self.raft.config().id);
            self.leader_timers = leads.then(|| self.start_leader_timers(now));
            self.health.leader_changed(now, &mut self.raft);
            self.proposals.leader_changed();
            self.queries.repeat(now, &mut self.raft);
            self.end_transfers();
        }
    }
}
