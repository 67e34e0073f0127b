//! The running state of a node: an engine, its batching, its timers and its shutdown.

use std::sync::Arc;
use std::time::Duration;

use littleraft_core::message::Body;
use littleraft_core::{Input, Now, State};
use littleraft_engine::error::StopReason;
use littleraft_engine::join::admission;
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{Corruption, Engine, EngineInput, EngineOutputs, FileWork, Scheduler};

use super::input::NodeInput;
use super::jobs::{Job, JobTimer};
use crate::status::shared::SharedStatus;

/// The maximum time that a stopping leader waits for a leadership transfer, because there may be no
/// replica that can take over.
const TRANSFER_MAX: Duration = Duration::from_millis(500);
/// The longest interval at which an incomplete job is repeated.
const RETRY_MAX: Duration = Duration::from_secs(1);
/// The time after which an incoming snapshot is considered abandoned if no chunk arrives. The
/// sender's own timeout is shorter.
const ABANDONED: Duration = Duration::from_secs(120);

/// A node whose engine is running. A driver calls [`step`](Self::step), starts the I/O in the
/// outputs, and passes the rest to [`publish`](Self::publish).
pub struct Running<M: RawStateMachine> {
    /// The engine.
    pub engine: Engine<M>,
    scheduler: Scheduler<M>,
    status: Arc<SharedStatus>,
    is_self_healing: bool,
    /// The timers of the jobs that this node has.
    timers: Vec<JobTimer>,
    /// The corruption whose repair waits until the other members form a majority.
    unreadable: Option<Corruption>,
    /// The membership version for which the member file was last updated.
    recorded: Option<u64>,
    /// The reason of a requested stop, and the deadline of its leadership transfer.
    stopping: Option<(StopReason, u64)>,
}

impl<M: RawStateMachine> Running<M> {
    pub(crate) fn new(engine: Engine<M>, status: Arc<SharedStatus>, is_self_healing: bool) -> Self {
        let mut timers = vec![JobTimer::new(Job::PauseSnapshot, RETRY_MAX)];
        if is_self_healing {
            timers.push(JobTimer::new(Job::RecordMembers, RETRY_MAX));
        }
        Self {
            engine,
            scheduler: Scheduler::default(),
            status,
            is_self_healing,
            timers,
            unreadable: None,
            recorded: None,
            stopping: None,
        }
    }

    /// Returns the monotonic time at which [`step`](Self::step) must be called without an input.
    pub fn deadline(&self) -> Option<u64> {
        let jobs = self.timers.iter().filter_map(JobTimer::deadline);
        let stop = self.stopping.as_ref().map(|(_, deadline)| *deadline);
        jobs.chain(stop)
            .chain(self.scheduler.deadline(&self.engine))
            .min()
    }

    /// Returns the time until which only [urgent](NodeInput::is_urgent) inputs need a step.
    pub fn batch_deadline(&self, now: u64) -> Option<u64> {
        self.scheduler.batch_deadline(&self.engine, now)
    }

    /// Handles the inputs, and fires the engine's timers.
    pub fn step(
        &mut self,
        now: Now,
        inputs: impl IntoIterator<Item = NodeInput<M>>,
    ) -> EngineOutputs<M> {
        let (mut others, mut joins) = (Vec::new(), Vec::new());
        let for_engine = inputs.into_iter().filter_map(|input| match input {
            NodeInput::Engine(EngineInput::Raft(Input::Message(message)))
                if matches!(message.body, Body::Join(_) | Body::JoinReply(_)) =>
            {
                joins.push(*message);
                None
            }
            NodeInput::Engine(input) => Some(input),
            other => {
                others.push(other);
                None
            }
        });
        self.scheduler.step(&mut self.engine, now, for_engine);
        others.into_iter().for_each(|input| self.handle(now, input));
        let answer = |message| admission::answer(&mut self.engine, now, message);
        let replies = Vec::from_iter(joins.into_iter().flat_map(answer));
        let mut outputs = self.engine.take_outputs(now);
        outputs.messages.extend(replies.into_iter().map(Box::new));
        if outputs
            .files
            .iter()
            .any(|it| matches!(it, FileWork::Chunk(..)))
        {
            self.timer(Job::PauseSnapshot)
                .for_each(|it| it.due_at = None);
            self.schedule(now, Job::PauseSnapshot, ABANDONED);
        }
        outputs
    }

    /// Publishes the status and the events, completes the requests, and returns the jobs to start.
    ///
    /// # Errors
    /// Returns the reason for which the driver must [stop the engine](super::Node::stop_engine).
    pub fn publish(&mut self, now: Now, outputs: EngineOutputs<M>) -> Result<Vec<Job>, StopReason> {
        self.status.update(&self.engine);
        outputs.events.iter().for_each(|it| self.status.emit(it));
        outputs.ended.wake_all();
        let latest = self.engine.raft().membership().version;
        if self.recorded.replace(latest) != Some(latest) {
            self.schedule(now, Job::RecordMembers, Duration::ZERO);
        }
        // A repair takes this replica out of service.
        if let Some(found) = self
            .unreadable
            .take_if(|_| self.is_self_healing && self.engine.others_form_majority())
        {
            self.begin_stop(now, found.stop_reason());
        }
        if let Some(reason) = outputs.stop.or_else(|| self.poll_stop(now)) {
            return Err(reason);
        }
        let timers = self.timers.iter_mut();
        Ok(timers.filter_map(|it| it.poll(now.monotonic)).collect())
    }

    /// Completes all pending requests.
    pub(crate) fn stop(mut self) {
        let cause = self.status.unavailable();
        let is_removed = self.status.stop_reason() == Some(StopReason::Removed);
        self.engine.stop(cause.clone(), is_removed).wake_all();
        for input in self.scheduler.drain() {
            input.reject(cause.clone());
        }
    }

    fn handle(&mut self, now: Now, input: NodeInput<M>) {
        match input {
            NodeInput::Engine(_) => unreachable!("scheduler should receive the engine's inputs"),
            NodeInput::Stop(reason) => self.begin_stop(now, reason),
            NodeInput::Unreadable(corruption) => self.postpone_repair(corruption),
            NodeInput::Initialize(_) => {}
            NodeInput::Finished(job, is_complete) => {
                self.timer(job)
                    .for_each(|it| it.finished(now.monotonic, is_complete));
            }
        }
    }

    fn postpone_repair(&mut self, corruption: Corruption) {
        if self.unreadable.is_none() {
            self.status.observer.warn(format!(
                "found corruption in old data: {corruption}; this member keeps serving, and needs \
                 a repair once the other members form a majority"
            ));
            self.unreadable = Some(corruption);
        }
    }

    fn schedule(&mut self, now: Now, job: Job, delay: Duration) {
        self.timer(job)
            .for_each(|it| it.schedule(now.monotonic, delay));
    }

    fn timer(&mut self, job: Job) -> impl Iterator<Item = &mut JobTimer> {
        self.timers.iter_mut().filter(move |it| it.job == job)
    }

    /// Transfers leadership, so that the followers do not have to wait for an election timeout.
    fn begin_stop(&mut self, now: Now, reason: StopReason) {
        let raft = self.engine.raft();
        match &mut self.stopping {
            // A failure takes precedence, because it must be reported.
            Some((earlier @ StopReason::Requested, _)) => *earlier = reason,
            Some(_) => {}
            None => {
                let wait = raft.config().timing.election.min(TRANSFER_MAX);
                self.stopping = Some((reason, now.monotonic + wait.as_nanos() as u64));
                if raft.state() == State::Leader {
                    let transfer = Input::TransferLeadership(None);
                    self.engine.step(now, EngineInput::Raft(transfer));
                }
            }
        }
    }

    fn poll_stop(&mut self, now: Now) -> Option<StopReason> {
        let is_due = |deadline| now.monotonic >= deadline || !self.status.get().has_successor();
        Some(self.stopping.take_if(|(_, deadline)| is_due(*deadline))?.0)
    }
}
