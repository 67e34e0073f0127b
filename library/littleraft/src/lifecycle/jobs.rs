//! The timers of the occasional blocking work of a running node.

use std::time::Duration;

use littleraft_core::Backoff;

/// The delay before a job that is incomplete runs again. It doubles up to the job's limit.
const RETRY_MIN: Duration = Duration::from_millis(100);

/// Blocking work that a driver runs for a node. The driver reports each job as
/// [`Finished`](super::NodeInput::Finished), and the node does not start it again until then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// Run [`MemberFileWriter::record`](crate::repair::MemberFileWriter::record).
    RecordMembers,
    /// Release the resources of an incoming snapshot whose sender has stopped.
    PauseSnapshot,
}

/// The timer of one job. All times are on the monotonic clock.
pub(crate) struct JobTimer {
    pub(crate) job: Job,
    pub(crate) due_at: Option<u64>,
    is_running: bool,
    backoff: Backoff,
}

impl JobTimer {
    pub(crate) fn new(job: Job, retry_max: Duration) -> Self {
        Self {
            job,
            due_at: None,
            is_running: false,
            backoff: Backoff::new(RETRY_MIN, retry_max.max(RETRY_MIN)),
        }
    }

    /// Runs the job after `delay`, unless it is due earlier.
    pub(crate) fn schedule(&mut self, now: u64, delay: Duration) {
        let at = now.saturating_add(delay.as_nanos().try_into().unwrap_or(u64::MAX));
        self.due_at = Some(self.due_at.map_or(at, |due_at| due_at.min(at)));
    }

    pub(crate) fn deadline(&self) -> Option<u64> {
        self.due_at.filter(|_| !self.is_running)
    }

    /// Returns the job if it must start now.
    pub(crate) fn poll(&mut self, now: u64) -> Option<Job> {
        self.deadline().filter(|at| *at <= now)?;
        (self.due_at, self.is_running) = (None, true);
        Some(self.job)
    }

    pub(crate) fn finished(&mut self, now: u64, is_complete: bool) {
        self.is_running = false;
        if is_complete {
            self.backoff.reset();
        } else {
            let delay = self.backoff.advance();
            self.schedule(now, delay);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: u64 = 1_000_000;

    #[test]
    fn requests_during_a_job_are_merged_into_one_more_run() {
        let mut timer = JobTimer::new(Job::RecordMembers, Duration::MAX);
        timer.schedule(0, Duration::ZERO);
        assert_eq!(timer.poll(0), Some(Job::RecordMembers));
        (1..3).for_each(|now| timer.schedule(now, Duration::ZERO));
        assert_eq!(timer.poll(3), None);
        timer.finished(4, true);
        assert_eq!(timer.poll(4), Some(Job::RecordMembers));
        timer.finished(5, true);
        assert_eq!(timer.deadline(), None);
    }

    #[test]
    fn incomplete_job_is_retried_with_backoff() {
        let mut timer = JobTimer::new(Job::RecordMembers, Duration::from_millis(300));
        let delays = [false, false, false, true, false].map(|is_complete| {
            timer.due_at = None;
            timer.finished(0, is_complete);
            timer.deadline().map(|at| at / MILLI)
        });
        assert_eq!(delays, [Some(100), Some(200), Some(300), None, Some(100)]);
    }
}
