//! The algorithm, joined to those who wait for its answers.

mod comparing;
mod moving;
mod snapshots;
mod waking;

use std::convert::Infallible;
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::message::Body;
use little_raft_core::{
    Apply, Codec, Config, ConfigError, EntryKind, IgnoreReason, Membership, Message, Now, Position,
    Raft, Refusal, ReplicaId, Restored, State,
};

use self::waking::Alarm;
use crate::engine::config::EngineConfig;
use crate::engine::inputs::{Input, TransferRequest};
use crate::engine::machine::applier::{Applied, ApplyWork, Batch};
use crate::engine::machine::digests::DigestCommand;
use crate::engine::machine::group_clock::GroupClock;
use crate::engine::moves::Moves;
use crate::engine::observed::news::News;
use crate::engine::outputs::{Outputs, reason_to_stop};
use crate::engine::recorded::Recorded;
use crate::engine::snapshots::compaction::Compaction;
use crate::engine::snapshots::files::FileWork;
use crate::engine::snapshots::snapshot_sender::SnapshotSender;
use crate::engine::waiting::changes::Changes;
use crate::engine::waiting::deadlines::Deadlines;
use crate::engine::waiting::ended::EndedWaits;
use crate::engine::waiting::parked::Parked;
use crate::engine::waiting::proposals::{Proposal, Proposals};
use crate::engine::waiting::questions::Questions;
use crate::engine::waiting::reads::{ReadTask, Reads};
use crate::error::{Bound, ProposeError, ReadError, Refused, TransferError};
use crate::event::explain;
use crate::pending::{Answer, Paused};
use crate::state_machine::StateMachine;

/// How long a refused proposal waits before the algorithm is asked again, in nanoseconds, if the leader stays the same.
const RETRY: u64 = 20_000_000;

/// The algorithm and those who wait for it. The module's documentation says how to run one.
pub struct Engine<M: StateMachine> {
    raft: Recorded,
    clock: GroupClock,
    config: EngineConfig,
    proposals: Proposals<M::Response>,
    reads: Reads<M>,
    questions: Questions,
    /// Proposals that wait for a leader.
    parked: Parked<M::Response>,
    /// The algorithm is not asked about parked proposals and reads before this time, unless the leader changes.
    retry_at: u64,
    /// The leader at the last look.
    leader: Option<ReplicaId>,
    /// Waits that end at times of their own.
    deadlines: Deadlines,
    transfers: Vec<TransferRequest>,
    /// They end with the engine at the latest.
    pauses: Vec<Answer<Infallible, Paused>>,
    changes: Changes,
    moves: Moves,
    /// When this leader has the next digests taken; `u64::MAX` for a follower, or if the machine has none.
    digest_at: u64,
    has_digests: bool,
    /// Whether the digests taken last leave anything to compare.
    is_comparison_due: bool,
    /// Whether a member has come back since then. Its state is compared even if nothing was applied.
    has_member_back: bool,
    alarm: Alarm,
    compaction: Compaction,
    snapshot_sender: SnapshotSender,
    news: News,
    /// The last replica that refused this one, as long as there is no leader.
    refused: Option<Refused>,
    outputs: Outputs<M>,
}

impl<M: StateMachine> Engine<M> {
    /// An engine that goes on from `restored`, with a machine that has applied up to `applied`, and snapshots at the
    /// indices `saved` (oldest first).
    ///
    /// # Errors
    /// When the algorithm refuses the configuration.
    pub fn new(
        config: Config,
        engine: EngineConfig,
        restored: Restored,
        applied: u64,
        saved: impl IntoIterator<Item = u64>,
        now: Now,
    ) -> Result<Self, ConfigError> {
        let base = restored.base.position.index;
        let compaction = Compaction::new(engine, &restored, applied, saved);
        let newest = restored.tail.last().map_or(0, |entry| entry.time);
        let snapshot_sender = SnapshotSender::new(config.boot, engine.snapshot_rate);
        let mut raft = Raft::new(config, restored, now)?;
        if applied > base {
            raft.step(now, little_raft_core::Input::Applied(applied));
        }
        Ok(Self {
            clock: GroupClock::new(now, newest),
            config: engine,
            proposals: Proposals::new(applied),
            reads: Reads::default(),
            questions: Questions::default(),
            parked: Parked::new(),
            retry_at: 0,
            leader: None,
            deadlines: Deadlines::default(),
            transfers: Vec::new(),
            pauses: Vec::new(),
            changes: Changes::default(),
            moves: Moves::default(),
            digest_at: u64::MAX,
            has_digests: false,
            is_comparison_due: false,
            has_member_back: false,
            alarm: Alarm::default(),
            compaction,
            snapshot_sender,
            news: News::new(engine.is_observed, raft.membership().version),
            raft: Recorded::new(raft),
            refused: None,
            outputs: Outputs::default(),
        })
    }

    /// The state machine has digests to be compared.
    pub fn compare_digests(&mut self) {
        self.has_digests = true;
    }

    /// Takes in one thing that happened. Any number of inputs may be given before the
    /// [outputs](Self::take_outputs) are taken: what they have in common is then done once.
    pub fn step(&mut self, now: Now, input: Input<M>) {
        let now = self.clock.tick(now);
        match input {
            Input::Propose(proposal) => self.propose(now, proposal),
            Input::Read(task) => self.read(now, task),
            Input::Ask(question, answer) => self.ask_leader(now, question, answer),
            Input::ReadAtLeast(index, task) => self.read_at_least(now, index, task),
            Input::ChangeMembers(change) => self.changes.add(now, *change),
            Input::TransferLeadership(request) => self.transfer_leadership(now, request),
            Input::Pause(time, answer) => {
                self.deadlines.add(after(now, time), answer.limit());
                self.pauses.retain(Answer::is_awaited);
                self.pauses.push(answer);
            }
            Input::Applied(applied) => self.applied(now, applied),
            Input::SnapshotSaved(base) => self.snapshot_saved(now, base),
            Input::PieceStored(piece) => self.piece_stored(now, piece),
            Input::Reading(to, reading) => self.handle_reading(now, to, reading),
            Input::Found(id, address) => self.moves.found(now, &self.raft, id, address),
            Input::Refused(refused) => self.refused(refused),
            Input::Skip(command) => self.propose_unheard(now, EntryKind::Skip, command.to_bytes()),
            Input::Raft(little_raft_core::Input::Message(message)) => self.message(now, message),
            Input::Raft(input) => {
                self.news.look_at_input(&input);
                self.raft.step(now, input);
            }
        }
    }

    /// Does what is due at `now`; if nothing is, nothing. To be called after the inputs that came before that time.
    pub fn wake(&mut self, now: Now) {
        if now.monotonic < self.deadline() {
            return;
        }
        let now = self.clock.tick(now);
        self.raft.step(now, little_raft_core::Input::Wake);
        self.expire(now.monotonic);
        if self.digest_at <= now.monotonic {
            self.schedule_digest(now);
            if mem::take(&mut self.has_member_back) || self.is_comparison_due {
                self.propose_digest(now, DigestCommand::Take);
            }
        }
        self.wake_machine(now);
        if self.moves.deadline(&self.raft) <= now.monotonic {
            self.record_moves(now);
        }
        self.compact(now);
    }

    /// When something is [due](Self::wake), on the monotonic clock; `u64::MAX` for never.
    pub fn deadline(&self) -> u64 {
        let has_leader = self.leader.is_some();
        let retry = match has_leader && self.has_parked() {
            true => self.retry_at,
            false => u64::MAX,
        };
        let deadlines = [
            self.raft.deadline(),
            retry,
            self.parked.deadline(),
            self.proposals.deadline(),
            self.deadlines.earliest(),
            self.reads.deadline(),
            self.questions.deadline(),
            self.changes.deadline(has_leader),
            self.moves.deadline(&self.raft),
            self.digest_at,
            self.alarm_due(),
            self.snapshot_sender.deadline(),
        ];
        deadlines.into_iter().min().unwrap_or(u64::MAX)
    }

    /// Takes out all that has to be done after the inputs so far.
    pub fn take_outputs(&mut self, now: Now) -> Outputs<M> {
        let now = self.clock.tick(now);
        self.notice_leader(now);
        let proposals = &mut self.proposals;
        self.changes
            .propose(now, &mut self.raft, || proposals.next_ticket());
        self.ask_about_parked(now);
        self.drain_raft(now);
        self.changes.look(now, &self.raft, &mut self.outputs.ended);
        // Last, so that a wait whose outcome has just become known ends with that.
        if self.deadlines.earliest() <= now.monotonic {
            self.expire(now.monotonic);
            let ended = &mut self.outputs.ended;
            self.deadlines.expire(now.monotonic, ended);
        }
        let applied = self.proposals.applied_index();
        self.outputs.events = self.news.take(now, &self.raft, applied);
        self.outputs.record = self.raft.take_record(now);
        mem::take(&mut self.outputs)
    }

    /// Begins to record what the algorithm is told.
    pub fn record(&mut self, now: Now) {
        self.raft.record(self.clock.tick(now));
    }

    /// Begins another record a little later, because a part of this one was lost.
    pub fn lose_record(&mut self, now: Now) {
        self.raft.lose_record(now);
    }

    /// The algorithm, to look at.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// How far the group's time is ahead of the monotonic clock, in nanoseconds.
    pub fn time_ahead(&self) -> u64 {
        self.clock.ahead()
    }

    /// The last replica that refused this one, as long as there is no leader.
    pub fn refused_by(&self) -> Option<&Refused> {
        self.refused.as_ref()
    }

    /// The group's members.
    pub fn membership(&self) -> &Membership {
        self.raft.membership()
    }

    /// How many operations have not ended.
    pub fn open(&self) -> usize {
        let (proposals, reads) = (self.proposals.open() + self.parked.len(), self.reads.open());
        proposals + reads + self.questions.open() + self.changes.len()
    }

    /// The end: gives all waits that can be ended as far as rule 9 allows. Proposals in the log end as unknown when the
    /// engine is dropped.
    pub fn stop(&mut self, is_removed: bool) -> EndedWaits {
        let mut ended = mem::take(&mut self.outputs.ended);
        for proposal in self.parked.take() {
            ended.add(|| proposal.waiter.fail(ProposeError::Stopped));
        }
        self.reads.fail_all(ReadError::Stopped, &mut ended);
        self.changes.stop(&self.raft, is_removed, &mut ended);
        self.snapshot_sender.stop();
        ended
    }

    fn refused(&mut self, refused: Refused) {
        if self.raft.leader().is_none() {
            self.refused = Some(refused);
        }
    }

    fn message(&mut self, now: Now, message: Box<Message>) {
        let (from, term) = (message.from, message.term);
        let time = match &message.body {
            Body::AppendEntries(append) => Some(append.time),
            _ => None,
        };
        self.news.look_at_message(now, &self.raft, &message);
        let input = little_raft_core::Input::Message(message);
        self.raft.step(now, input);
        // Only now is it known whether the sender leads.
        let is_leaders = (self.raft.leader(), self.raft.term()) == (Some(from), term);
        if let Some(time) = time.filter(|_| is_leaders) {
            self.clock.follow(time);
        }
    }

    fn propose(&mut self, now: Now, mut proposal: Proposal<M::Response>) {
        let timeout = proposal.within.unwrap_or(self.config.timeout);
        proposal.deadline = after(now, timeout);
        self.deadlines
            .add(proposal.deadline, proposal.waiter.limit());
        if self.raft.leader().is_none() || !self.parked.is_empty() {
            self.park(proposal);
        } else {
            self.ask(now, proposal);
        }
    }

    /// The algorithm answers each ticket once, in its outputs.
    fn ask(&mut self, now: Now, proposal: Proposal<M::Response>) {
        self.news.taken_in(now, proposal.given_at);
        let ticket = self.proposals.next_ticket();
        let proposed = little_raft_core::Proposal {
            kind: proposal.kind,
            checksum: proposal.checksum,
            payload: proposal.payload.clone(),
            conditions: proposal.conditions,
        };
        self.proposals.ask(ticket, proposal);
        let input = little_raft_core::Input::Propose {
            ticket,
            proposal: proposed,
        };
        self.raft.step(now, input);
    }

    fn park(&mut self, proposal: Proposal<M::Response>) {
        match self.parked.check_room(&proposal, &self.config) {
            Ok(()) => self.parked.add(proposal),
            Err(bound) => {
                let ended = &mut self.outputs.ended;
                ended.add(move || proposal.waiter.fail(ProposeError::Busy(bound)));
            }
        }
    }

    /// The wait ends when another replica leads, or after two election timeouts: one to catch up, one to be elected.
    fn transfer_leadership(&mut self, now: Now, request: TransferRequest) {
        let leader = self.raft.leader();
        if leader != Some(self.raft.config().id) {
            let outcome = Err(TransferError::NotLeader { leader });
            return self.outputs.ended.add(move || request.answer.send(outcome));
        }
        let end = after(now, 2 * self.raft.config().timing.election);
        self.deadlines.add(end, request.answer.limit());
        let input = little_raft_core::Input::TransferLeadership(request.to);
        self.raft.step(now, input);
        self.transfers.retain(|it| it.answer.is_awaited());
        self.transfers.push(request);
        self.end_transfers();
    }

    /// Answers those whose successor leads.
    fn end_transfers(&mut self) {
        let us = self.raft.config().id;
        let Some(leader) = self.raft.leader() else {
            return;
        };
        let is_done = |it: &TransferRequest| it.to.map_or(leader != us, |to| to == leader);
        let (done, open) = mem::take(&mut self.transfers)
            .into_iter()
            .partition(is_done);
        self.transfers = open;
        let done: Vec<TransferRequest> = done;
        for request in done {
            let ended = &mut self.outputs.ended;
            ended.add(move || request.answer.send(Ok(leader)));
        }
    }

    fn read(&mut self, now: Now, task: Box<dyn ReadTask<M>>) {
        let Some((deadline, task)) = self.admit_read(now, task) else {
            return;
        };
        if self.raft.leader().is_none() || self.reads.has_parked() {
            self.reads.park(deadline, task);
        } else {
            self.ask_read(now, deadline, task);
        }
    }

    fn read_at_least(&mut self, now: Now, index: u64, task: Box<dyn ReadTask<M>>) {
        let Some((deadline, task)) = self.admit_read(now, task) else {
            return;
        };
        self.reads.await_index(index, deadline, task);
        let is_follower = self.raft.leader().is_some() && self.raft.state() != State::Leader;
        if is_follower && index > self.raft.committed() {
            // With a read index, the leader tells what is committed before its next heartbeat. No read waits for this one.
            let ticket = self.proposals.next_ticket();
            self.raft.step(now, little_raft_core::Input::Read(ticket));
        }
    }

    /// Gives the task back with its deadline, unless too many reads are open.
    fn admit_read(
        &mut self,
        now: Now,
        task: Box<dyn ReadTask<M>>,
    ) -> Option<(u64, Box<dyn ReadTask<M>>)> {
        let count_max = self.config.reads_count_max;
        if self.reads.open() < count_max {
            let deadline = after(now, self.config.timeout);
            // It also holds while the state machine is busy and the read is out of our hands.
            if let Some(limit) = task.limit() {
                self.deadlines.add(deadline, limit);
            }
            return Some((deadline, task));
        }
        let error = ReadError::Busy(Bound::Count(count_max));
        self.outputs.ended.add(move || task.fail(error));
        None
    }

    fn ask_read(&mut self, now: Now, deadline: u64, task: Box<dyn ReadTask<M>>) {
        let ticket = self.proposals.next_ticket();
        self.raft.step(now, little_raft_core::Input::Read(ticket));
        self.reads.ask(ticket, deadline, task);
    }

    fn ask_leader(&mut self, now: Now, question: Bytes, answer: Answer<Bytes, ReadError>) {
        let ticket = self.proposals.next_ticket();
        let deadline = after(now, self.config.timeout);
        self.questions.ask(ticket, deadline, answer);
        let input = little_raft_core::Input::Ask(ticket, question);
        self.raft.step(now, input);
    }

    /// Starts what depends on who leads, if that has changed.
    fn notice_leader(&mut self, now: Now) {
        let leader = self.raft.leader();
        if leader != self.leader {
            self.leader = leader;
            self.refused.take_if(|_| leader.is_some());
            self.retry_at = 0;
            self.schedule_digest(now);
            self.end_transfers();
        }
    }

    /// Asks the algorithm about what is parked, once a leader is known.
    fn ask_about_parked(&mut self, now: Now) {
        if self.leader.is_none() || !self.has_parked() || now.monotonic < self.retry_at {
            return;
        }
        self.retry_at = now.monotonic.saturating_add(RETRY);
        for proposal in self.parked.take() {
            self.ask(now, proposal);
        }
        while let Some((deadline, task)) = self.reads.unpark() {
            self.ask_read(now, deadline, task);
        }
    }

    fn has_parked(&self) -> bool {
        !self.parked.is_empty() || self.reads.has_parked()
    }

    /// Ends the waits whose time is over, as far as the reason is known here.
    fn expire(&mut self, now: u64) {
        let applied = self.proposals.applied_index();
        let ended = &mut self.outputs.ended;
        self.proposals.expire(now, ended);
        let refused = self.refused.as_ref();
        self.reads.expire(now, applied, refused, ended);
        let no_leader = ReadError::no_leader(refused);
        self.questions.expire(now, &no_leader, ended);
        if self.parked.deadline() > now {
            return;
        }
        for proposal in self.parked.take() {
            if proposal.deadline <= now {
                let error = ProposeError::no_leader(self.refused.as_ref());
                let ended = &mut self.outputs.ended;
                ended.add(move || proposal.waiter.fail(error));
            } else {
                self.park(proposal);
            }
        }
    }

    fn applied(&mut self, now: Now, applied: Applied<M::Response>) {
        let index = applied.index;
        self.compaction.applied(index, applied.bytes);
        self.compaction.free_bytes = applied.free_bytes;
        self.compaction.skipped = applied.skipped;
        self.is_comparison_due = applied.is_comparison_due;
        self.alarm.at = applied.wake_at;
        if let Some(taken) = applied.taken {
            let us = self.raft.config().id;
            self.propose_digest(now, DigestCommand::Taken(us, taken));
        }
        if let Some(durable) = applied.durable {
            self.compaction.stored(durable);
        }
        let is_durable_known = applied.durable.is_some();
        self.proposals.applied(applied, &mut self.outputs.ended);
        let input = little_raft_core::Input::Applied(index);
        self.raft.step(now, input);
        if is_durable_known {
            self.compact(now);
        }
    }

    /// Passes on what the algorithm asks for, and answers those whom its answers concern.
    fn drain_raft(&mut self, now: Now) {
        let raft = self.raft.outputs(now);
        self.outputs.messages.extend(raft.messages);
        self.outputs.write = raft.write;
        let files = raft.fetch.into_iter().map(FileWork::Fetch);
        let pieces = raft.pieces.into_iter();
        let pieces = pieces.map(|(from, piece)| FileWork::Piece(from, piece));
        self.outputs.files = files.chain(pieces).collect();
        self.send_snapshots(now, raft.snapshot_replies);
        for event in raft.events {
            if let little_raft_core::Event::Matches(_) = event {
                self.compare_soon(now);
            }
            if let little_raft_core::Event::Ignored(
                by,
                reason @ IgnoreReason::RecipientIncarnation,
            ) = event
            {
                let reason = explain(reason).into();
                self.refused(Refused { by, reason });
            }
            self.outputs.stop = self.outputs.stop.take().or(reason_to_stop(&event));
            self.news.look_at_event(event);
        }
        // Positions before entries: who waits for an entry goes to the applier with it.
        for (ticket, answer) in raft.proposed {
            self.proposal_answered(now, ticket, answer);
        }
        if let Some(base) = raft.install {
            self.install(base);
        }
        self.apply(raft.apply);
        for (ticket, answer) in raft.reads {
            self.reads.answered(ticket, answer.ok());
        }
        for (ticket, answer) in raft.answers {
            let ended = &mut self.outputs.ended;
            self.questions.end(ticket, Ok(answer), ended);
        }
        for question in raft.questions {
            self.questions.add(question);
        }
        let applying = self.proposals.applying();
        let ready = self.reads.ready(applying).map(ApplyWork::Read);
        self.outputs.apply.extend(ready);
        let ready = self.questions.ready(applying).map(ApplyWork::Question);
        self.outputs.apply.extend(ready);
    }

    fn proposal_answered(&mut self, now: Now, ticket: u64, answer: Result<Position, Refusal>) {
        let ended = &mut self.outputs.ended;
        if let Err(refusal) = &answer {
            let bytes_max = self.raft.config().uncommitted_bytes_max;
            let error = ReadError::refused(refusal, bytes_max);
            if self.questions.end(ticket, Err(error), ended) {
                return;
            }
        }
        let Some(proposal) = self.proposals.answered(ticket) else {
            return self
                .changes
                .answered(now, (ticket, answer), &self.raft, ended);
        };
        match answer {
            Ok(position) => self.proposals.place(position, proposal.waiter, ended),
            Err(Refusal::NoLeader | Refusal::Transferring) if proposal.deadline > now.monotonic => {
                self.retry_at = self.retry_at.max(now.monotonic.saturating_add(RETRY));
                self.park(proposal);
            }
            Err(Refusal::NoLeader | Refusal::Transferring) => {
                let error = ProposeError::no_leader(self.refused.as_ref());
                ended.add(move || proposal.waiter.fail(error));
            }
            Err(refusal) => {
                let bytes_max = self.raft.config().uncommitted_bytes_max;
                let error = ProposeError::refused(refusal, proposal.conditions, bytes_max);
                ended.add(move || proposal.waiter.fail(error));
            }
        }
    }

    /// Gives committed entries to the applier, with those who wait for them.
    fn apply(&mut self, apply: Apply) {
        let Some(last) = apply.last() else { return };
        let term = self.raft.term_at(last).unwrap_or(0);
        let last = Position::new(last, term);
        let batch = Batch {
            waiters: self.proposals.commit(last, &mut self.outputs.ended),
            keep: self.proposals.keep_for(),
            apply,
        };
        self.outputs.apply.push(ApplyWork::Batch(batch));
    }
}

/// The time so long after `now`, on the monotonic clock.
fn after(now: Now, duration: Duration) -> u64 {
    let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    now.monotonic.saturating_add(nanos)
}
