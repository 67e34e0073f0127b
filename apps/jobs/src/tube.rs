//! Tubes, which are beanstalkd's named queues.

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use crate::job::{Job, JobState, Time};

/// Jobs with a priority value below this are urgent.
const URGENT: u32 = 1024;

/// The jobs of a tube, indexed by state, and its counters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tube {
    /// The priority and ID of each ready job. IDs increase, so older jobs come first.
    pub ready: OrdSet<(u32, u64)>,
    /// The time at which each delayed job becomes ready, and its ID.
    pub delayed: OrdSet<(Time, u64)>,
    /// The sequence number with which each job was buried, and its ID.
    pub buried: OrdSet<(u64, u64)>,
    /// The number of urgent ready jobs.
    pub urgent: u64,
    /// The number of reserved jobs.
    pub reserved: u64,
    /// The end of the current pause, and its length in seconds.
    pub pause: Option<(Time, u32)>,
    /// The total number of jobs added.
    pub total_jobs: u64,
    /// The total number of jobs deleted.
    pub deletes: u64,
    /// The number of times the tube was paused.
    pub pauses: u64,
}

impl Tube {
    /// Adds a job to the index for its state.
    pub fn insert(&mut self, id: u64, job: &Job) {
        self.urgent += u64::from(is_urgent(job));
        match job.state {
            JobState::Ready => drop(self.ready.insert((job.schedule.priority, id))),
            JobState::Delayed(time) => drop(self.delayed.insert((time, id))),
            JobState::Reserved(..) => self.reserved += 1,
            JobState::Buried(sequence) => drop(self.buried.insert((sequence, id))),
        }
    }

    /// Removes a job from the index for its state.
    pub fn remove(&mut self, id: u64, job: &Job) {
        self.urgent -= u64::from(is_urgent(job));
        match job.state {
            JobState::Ready => drop(self.ready.remove(&(job.schedule.priority, id))),
            JobState::Delayed(time) => drop(self.delayed.remove(&(time, id))),
            JobState::Reserved(..) => self.reserved -= 1,
            JobState::Buried(sequence) => drop(self.buried.remove(&(sequence, id))),
        }
    }

    /// Returns the priority and ID of the next job that a client can reserve.
    pub fn next(&self) -> Option<(u32, u64)> {
        let next = self.ready.get_min().copied();
        next.filter(|_| self.pause.is_none())
    }

    /// Returns whether the tube has no jobs and is not paused.
    pub fn is_idle(&self) -> bool {
        let has_jobs =
            !self.ready.is_empty() || !self.delayed.is_empty() || !self.buried.is_empty();
        !has_jobs && self.reserved == 0 && self.pause.is_none()
    }
}

fn is_urgent(job: &Job) -> bool {
    job.state == JobState::Ready && job.schedule.priority < URGENT
}
