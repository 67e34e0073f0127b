//! Background tasks that run on the leader, such as lease expiration. If a leader steps down or its
//! commands are rejected, the next leader must complete the tasks.

use std::fmt::Debug;
use std::sync::Arc;

use littleraft::Pending;
use littleraft::error::{ProposeError, ReadError};
use littleraft::raw::RawStateMachine;
use littleraft::request::{Committed, ProposeOptions};
use littleraft::status::State;

use super::probe::Probe;
use super::world::{SimEvent, World};
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

/// The interval at which due tasks are polled.
const INTERVAL: u64 = 50 * MILLI;
/// The time that a fault-free cluster has to complete its tasks.
const REST: u64 = 15 * SECOND;

/// The background tasks of one leader in one term. All times are cluster time, in nanoseconds since
/// the Unix epoch.
pub trait LeaderTasks: Send {
    /// Called when this replica is the leader of `term` and its state machine has applied the
    /// entries of all earlier terms.
    fn lead(&mut self, term: u64, time: u64);
    /// Returns the commands that are due, each with an identifying number. The commands can only be
    /// applied in the current term.
    fn due(&mut self, time: u64) -> Vec<(u64, Vec<u8>)>;
    /// Reports the outcome of the command with this number.
    fn ended(&mut self, number: u64, outcome: Result<(), ProposeError>);
    /// Describes any unfinished work. Called after the cluster has run without faults for 15
    /// seconds.
    fn left(&self) -> Option<String>;
}

/// Creates a leader's background tasks from its state machine.
pub(super) type TaskFactory<M> = Arc<dyn Fn(&M) -> Box<dyn LeaderTasks> + Send + Sync>;

/// A leader's running tasks. The tasks are dropped together with the replica. Otherwise, they could
/// still write to the disk through their open files after the replica has restarted.
pub(super) struct RunningTasks<M: RawStateMachine> {
    term: u64,
    found: Option<Pending<Box<dyn LeaderTasks>, ReadError>>,
    duties: Option<Box<dyn LeaderTasks>>,
    open: Vec<(u64, Pending<Committed<M::Response>, ProposeError>)>,
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Proposes the due commands on each leader.
    pub(super) fn run_leader_tasks(&mut self) {
        let Some(finder) = self.application.finder.clone() else {
            return;
        };
        let running = self.running().filter(|id| !self.hosts[id].setup.is_witness);
        for id in running.collect::<Vec<_>>() {
            let running = self.member(id);
            let (progress, known) = (running.progress(), running.leader_tasks.take());
            if progress.state != State::Leader {
                continue;
            }
            let (term, time) = (progress.term, self.cluster_time(id));
            let tasks = match known.filter(|tasks| tasks.term == term) {
                Some(mut tasks) => {
                    tasks.look(time);
                    self.propose_what_is_due(id, &mut tasks, time);
                    tasks
                }
                None => {
                    let finder = finder.clone();
                    let find = move |probe: &Probe<M>| finder(&probe.machine());
                    RunningTasks {
                        term,
                        found: self.with_replica(id, |_, replica| replica.read(find)),
                        duties: None,
                        open: Vec::new(),
                    }
                }
            };
            self.member(id).leader_tasks = Some(tasks);
        }
        self.at(INTERVAL, SimEvent::RunLeaderTasks);
    }

    fn propose_what_is_due(&mut self, id: u64, tasks: &mut RunningTasks<Probe<M>>, time: u64) {
        let duties = tasks.duties.iter_mut();
        for (number, command) in duties.flat_map(|duties| duties.due(time)) {
            self.reach("background task proposed");
            let command = self.clients.tag_unchecked(&command);
            let options = ProposeOptions::new().in_term(tasks.term);
            let pending =
                self.with_replica(id, |_, replica| replica.propose_with(command, options));
            tasks.open.extend(pending.map(|pending| (number, pending)));
        }
    }

    /// Runs the cluster without faults, and then checks that no tasks remain.
    pub(super) fn finish_leader_tasks(&mut self) -> Result<(), Violation> {
        if self.application.finder.is_none() {
            return Ok(());
        }
        self.pass(REST)?;
        let leader = self.leader().and_then(|id| self.hosts.get_mut(&id));
        let leader = leader.filter(|host| !host.setup.is_witness);
        let leader = leader.and_then(|host| host.running.as_mut());
        let tasks = leader.and_then(|leader| leader.leader_tasks.as_ref());
        let left = match tasks.and_then(|tasks| tasks.duties.as_ref()) {
            None => Some("no leader is running the background tasks".into()),
            Some(duties) => duties.left(),
        };
        left.into_iter()
            .for_each(|text| self.violate("duties", text));
        self.check()
    }
}

impl<M: RawStateMachine> RunningTasks<M> {
    fn look(&mut self, time: u64) {
        if let Some(found) = self.found.take_if(|found| found.is_ready()) {
            self.duties = found.wait().ok();
            let term = self.term;
            self.duties
                .iter_mut()
                .for_each(|duties| duties.lead(term, time));
        }
        if self.found.is_none() && self.duties.is_none() {
            // The read failed. Retry at the next poll.
            self.term = 0;
        }
        let all = std::mem::take(&mut self.open).into_iter();
        let (ended, open): (Vec<_>, Vec<_>) = all.partition(|(_, pending)| pending.is_ready());
        self.open = open;
        for (number, pending) in ended {
            let outcome = pending.wait().map(drop);
            let duties = self.duties.iter_mut();
            duties.for_each(|duties| duties.ended(number, outcome.clone()));
        }
    }
}
