//! Runs the manager's decisions on workers, one per group at a time, and repeats those that fail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use littleraft::error::StopReason;
use littleraft::raw::RawStateMachine;
use littleraft::{Pending, Replica};
use littleraft_core::Instant;

use crate::departure::{Departure, End};
use crate::error::Error;
use crate::replicas::Replicas;
use crate::transport::Contact;

/// The range of the delay between two jobs of a group.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(super) enum Job {
    /// Start the group from its directory, or for this invitation.
    Start(Option<Contact>),
    /// Stop the replica, and delete or keep its files.
    Discard(Departure),
    /// Stop the replica, and start what the directory has now, such as a restored group.
    Reopen,
}

pub(super) struct Jobs {
    groups: BTreeMap<u64, Slot>,
    /// Limits the jobs that block on the disk, so that the running groups keep their workers.
    permits: Arc<async_lock::Semaphore>,
}

#[derive(Default)]
struct Slot {
    /// The job that has not succeeded yet.
    job: Option<Job>,
    attempt: Option<Pending<(), Error>>,
    /// The earliest time for the next attempt, and the delay that has led to it.
    due: Instant,
    backoff: Duration,
}

impl Jobs {
    const CONCURRENT: usize = 8;

    pub(super) fn new() -> Self {
        let permits = async_lock::Semaphore::new(Self::CONCURRENT).into();
        Self { groups: BTreeMap::new(), permits }
    }

    /// Schedules a job, unless the group has one. Any other job replaces a start that is waiting.
    pub(super) fn add(&mut self, group: u64, job: Job) {
        let slot = self.groups.entry(group).or_default();
        match (&slot.job, &job) {
            _ if slot.attempt.is_some() => {}
            (None, Job::Start(_)) | (Some(Job::Start(None)), Job::Start(_)) => slot.job = Some(job),
            (None | Some(Job::Start(_)), Job::Discard(_) | Job::Reopen) => {
                *slot = Slot { job: Some(job), ..Slot::default() };
            }
            (Some(_), _) => {}
        }
    }

    /// Collects the outcomes, and starts the attempts that are due.
    pub(super) fn poll<M: RawStateMachine>(&mut self, replicas: &Arc<Replicas<M>>, now: Instant) {
        for (&group, slot) in &mut self.groups {
            slot.collect_outcome(group);
            if let (Some(job), None) = (&slot.job, &slot.attempt)
                && now >= slot.due
            {
                let task = run(replicas.clone(), group, job.clone(), self.permits.clone());
                slot.attempt = Some(replicas.node.spawn_request(task));
                slot.backoff = (2 * slot.backoff).clamp(BACKOFF_MIN, BACKOFF_MAX);
                slot.due = now + slot.backoff;
            }
        }
        // The backoff outlasts a start, because the replica may fail again at once.
        self.groups.retain(|_, slot| slot.job.is_some() || now < slot.due + BACKOFF_MAX);
    }
}

impl Slot {
    fn collect_outcome(&mut self, group: u64) {
        let Some(outcome) = self.attempt.as_mut().and_then(FutureExt::now_or_never) else {
            return;
        };
        self.attempt = None;
        match outcome {
            Ok(()) | Err(Error::Stopped) => self.job = None,
            Err(error) => {
                tracing::warn!(group, "{error}; retrying within {:?}", self.backoff);
                // An invitation expires, so it must be repeated.
                if let Some(Job::Start(invitation)) = &mut self.job {
                    *invitation = None;
                }
            }
        }
    }
}

async fn run<M: RawStateMachine>(
    replicas: Arc<Replicas<M>>,
    group: u64,
    job: Job,
    permits: Arc<async_lock::Semaphore>,
) -> Result<(), Error> {
    if let Ok(replica) = replicas.node.get(group) {
        close(&replica, &job).await;
    }
    let _permit = permits.acquire().await;
    let outcome = match job {
        Job::Start(invitation) => replicas.resume(group, invitation.as_ref()),
        Job::Discard(departure) => replicas.discard(group, &departure),
        Job::Reopen => replicas.open(group).map(drop),
    };
    replicas.node.versions.lock().record_attempt(group);
    outcome
}

/// Waits until a replica has closed its files, unless it is running and should continue.
async fn close<M: RawStateMachine>(replica: &Replica<M>, job: &Job) {
    let status = replica.status();
    let is_own = |departure: &Departure| {
        status.cluster_id.is_some() && departure.cluster == status.cluster_id
    };
    let stopped = match job {
        Job::Start(_) if status.stopped.is_none() => return,
        Job::Start(_) => replica.wait_until_stopped(),
        Job::Discard(departure) if is_own(departure) => match departure.end {
            None => replica.stop_as(StopReason::Removed),
            Some(End::Deleted) => replica.stop_as(StopReason::Deleted),
            Some(End::Restored) => replica.stop(),
        },
        Job::Discard(_) | Job::Reopen => replica.stop(),
    };
    // The replica has already logged any failure.
    drop(stopped.await);
}
