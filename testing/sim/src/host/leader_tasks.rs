//! Background tasks that run on the leader, such as lease expiration. If a leader steps down or its
//! commands are rejected, the next leader must complete the tasks.

use std::sync::Arc;

use littleraft::Pending;
use littleraft::error::{ProposeError, ReadError};
use littleraft::raw::RawStateMachine;
use littleraft::request::Applied;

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
    fn handle_outcome(&mut self, number: u64, outcome: Result<(), ProposeError>);
    /// Describes any unfinished work. Called after the cluster has run without faults for 15
    /// seconds.
    fn unfinished_work(&self) -> Option<String>;
}

/// Creates a leader's background tasks from its state machine.
pub(crate) type TaskFactory<M> = Arc<dyn Fn(&M) -> Box<dyn LeaderTasks> + Send + Sync>;

/// A leader's running tasks. The tasks are dropped together with the replica. Otherwise, they could
/// still write to the disk through their open files after the replica has restarted.
pub(crate) struct RunningTasks<M: RawStateMachine> {
    term: u64,
    found: Option<Pending<Box<dyn LeaderTasks>, ReadError>>,
    tasks: Option<Box<dyn LeaderTasks>>,
    proposals: Vec<(u64, Pending<Applied<M::Response>, ProposeError>)>,
}

impl<M: RawStateMachine> RunningTasks<M> {
    /// Creates the tasks of `term`, which start once the read `found` has returned them.
    pub(crate) fn new(term: u64, found: Option<Pending<Box<dyn LeaderTasks>, ReadError>>) -> Self {
        Self { term, found, tasks: None, proposals: Vec::new() }
    }

    pub(crate) fn term(&self) -> u64 {
        self.term
    }

    /// Returns the commands that are due, each with its number.
    pub(crate) fn due(&mut self, time: u64) -> Vec<(u64, Vec<u8>)> {
        self.tasks.as_mut().map_or(Vec::new(), |tasks| tasks.due(time))
    }

    pub(crate) fn record_proposal(
        &mut self,
        number: u64,
        pending: Pending<Applied<M::Response>, ProposeError>,
    ) {
        self.proposals.push((number, pending));
    }

    /// Returns the tasks, once they have started.
    pub(crate) fn started(&self) -> Option<&dyn LeaderTasks> {
        self.tasks.as_deref()
    }

    /// Passes the results of the read and of the commands to the tasks.
    pub(crate) fn poll(&mut self, time: u64) {
        if let Some(found) = self.found.take_if(|found| found.is_ready()) {
            self.tasks = found.wait().ok();
            if let Some(tasks) = &mut self.tasks {
                tasks.lead(self.term, time);
            }
        }
        if self.found.is_none() && self.tasks.is_none() {
            // The read failed. Retry at the next poll.
            self.term = 0;
        }
        let all = std::mem::take(&mut self.proposals).into_iter();
        let (ended, proposals): (Vec<_>, Vec<_>) = all.partition(|(_, pending)| pending.is_ready());
        self.proposals = proposals;
        for (number, pending) in ended {
            let outcome = pending.wait().map(drop);
            if let Some(tasks) = &mut self.tasks {
                tasks.handle_outcome(number, outcome);
            }
        }
    }
}
