//! The replicated job store. It is deterministic: callers pass in the time, and nothing here reads
//! a clock.

use std::collections::{BTreeSet, HashMap};
use std::ops::{RangeBounds, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::job::{Client, Job, JobCounters, JobState, SECOND, Schedule, Time};
use crate::tube::Tube;

/// Idle tubes and their statistics are dropped each time this number of jobs has been added.
const IDLE_TUBE_SWEEP_INTERVAL: u64 = 10_000;

/// The size of a job in a snapshot, excluding its tube name and body.
const JOB_BYTES: usize = 50;

/// The client, deadline and ID of a reserved job.
pub type Reservation = (Client, Time, u64);

/// Returns the range of a client's reservations.
pub fn reservations_of(client: Client) -> RangeInclusive<Reservation> {
    (client, 0, 0)..=(client, Time::MAX, u64::MAX)
}

/// The jobs of all tubes. Cloning takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jobs {
    /// Boxed because the map's nodes are typically half empty.
    jobs: OrdMap<u64, Box<Job>>,
    tubes: OrdMap<String, Tube>,
    reserved: OrdSet<Reservation>,
    /// Pending timers.
    deadlines: OrdSet<(Time, Timer)>,
    last_id: u64,
    burials: u64,
    /// The sum of [`job_bytes`] over all jobs.
    bytes: usize,
    /// The number of reservations that have timed out.
    pub timeouts: u64,
    /// A counter that increases whenever a job may have become available to a waiting client.
    #[serde(rename = "chances")]
    pub wakeups: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Timer {
    /// The job becomes ready.
    Job(u64),
    /// The tube's pause ends.
    Pause(String),
}

impl Jobs {
    /// Fires all timers that are due at `now`.
    pub fn advance(&mut self, now: Time) {
        while let Some((time, timer)) = self.deadlines.get_min().cloned() {
            if time > now {
                return;
            }
            match &timer {
                Timer::Job(id) => {
                    let mut job = self.take(*id).expect("job with a deadline should exist");
                    if let JobState::Reserved(..) = job.state {
                        job.counters.timeouts = job.counters.timeouts.saturating_add(1);
                        self.timeouts += 1;
                    }
                    self.insert(*id, job, JobState::Ready);
                }
                Timer::Pause(tube) => {
                    self.tubes[tube].pause = None;
                    self.deadlines.remove(&(time, timer));
                    self.wakeups += 1;
                }
            }
        }
    }

    /// Returns the next time at which [`advance`](Self::advance) has work to do.
    pub fn next_deadline(&self) -> Option<Time> {
        self.deadlines.get_min().map(|(time, _)| *time)
    }

    /// Adds a job and returns its ID.
    pub fn put(&mut self, now: Time, tube: String, schedule: Schedule, body: Bytes) -> u64 {
        self.last_id += 1;
        if self.last_id.is_multiple_of(IDLE_TUBE_SWEEP_INTERVAL) {
            let tubes = self.tubes.iter().filter(|(_, tube)| !tube.is_idle());
            self.tubes = tubes
                .map(|(name, tube)| (name.clone(), tube.clone()))
                .collect();
        }
        let state = initial_state(now, schedule.delay);
        let job = Job {
            tube,
            schedule,
            body,
            created: now,
            state,
            counters: JobCounters::default(),
        };
        self.tubes.entry(job.tube.clone()).or_default().total_jobs += 1;
        self.insert(self.last_id, job, state);
        self.last_id
    }

    /// Reserves the next job in any of these tubes.
    pub fn reserve(&mut self, now: Time, client: Client, tubes: &[String]) -> Option<u64> {
        let tubes = tubes.iter().filter_map(|tube| self.tubes.get(tube));
        let (_, id) = tubes.filter_map(Tube::next).min()?;
        self.reserve_job(now, client, id)
    }

    /// Reserves the given job, unless it is already reserved.
    pub fn reserve_job(&mut self, now: Time, client: Client, id: u64) -> Option<u64> {
        let mut job = self.take_if(id, |state| !matches!(state, JobState::Reserved(..)))?;
        job.counters.reserves = job.counters.reserves.saturating_add(1);
        let deadline = job.reservation_deadline(now);
        self.insert(id, job, JobState::Reserved(client, deadline));
        Some(id)
    }

    /// Deletes a job, unless another client has reserved it.
    pub fn delete(&mut self, client: Client, id: u64) -> Option<u64> {
        let may_delete = |state| match state {
            JobState::Reserved(holder, _) => holder == client,
            _ => true,
        };
        let job = self.take_if(id, may_delete)?;
        self.tubes[&job.tube].deletes += 1;
        Some(id)
    }

    /// Releases a reserved job with a new priority and delay.
    pub fn release(
        &mut self,
        now: Time,
        client: Client,
        id: u64,
        priority: u32,
        delay: u32,
    ) -> Option<u64> {
        let mut job = self.take_reserved(client, id)?;
        job.counters.releases = job.counters.releases.saturating_add(1);
        job.schedule.priority = priority;
        job.schedule.delay = delay;
        self.insert(id, job, initial_state(now, delay));
        Some(id)
    }

    /// Buries a reserved job.
    pub fn bury(&mut self, client: Client, id: u64, priority: u32) -> Option<u64> {
        let mut job = self.take_reserved(client, id)?;
        job.counters.buries = job.counters.buries.saturating_add(1);
        job.schedule.priority = priority;
        self.burials += 1;
        self.insert(id, job, JobState::Buried(self.burials));
        Some(id)
    }

    /// Restarts the time-to-run (TTR) timer of a reserved job.
    pub fn touch(&mut self, now: Time, client: Client, id: u64) -> Option<u64> {
        let job = self.take_reserved(client, id)?;
        let deadline = job.reservation_deadline(now);
        self.insert(id, job, JobState::Reserved(client, deadline));
        Some(id)
    }

    /// Makes up to `bound` buried jobs ready, or up to `bound` delayed jobs if no job is buried.
    /// Returns the number of jobs that became ready.
    pub fn kick(&mut self, tube: &str, bound: u32) -> u64 {
        let Some(tube) = self.tubes.get(tube) else {
            return 0;
        };
        let kickable = if tube.buried.is_empty() {
            &tube.delayed
        } else {
            &tube.buried
        };
        let ids: Vec<u64> = kickable
            .iter()
            .take(bound as usize)
            .map(|(_, id)| *id)
            .collect();
        for &id in &ids {
            self.kick_job(id);
        }
        ids.len() as u64
    }

    /// Makes a buried or delayed job ready.
    pub fn kick_job(&mut self, id: u64) -> Option<u64> {
        let is_kickable = |state| matches!(state, JobState::Buried(_) | JobState::Delayed(_));
        let mut job = self.take_if(id, is_kickable)?;
        job.counters.kicks = job.counters.kicks.saturating_add(1);
        self.insert(id, job, JobState::Ready);
        Some(id)
    }

    /// Pauses reservations from a tube. A duration of zero seconds ends the current pause.
    pub fn pause(&mut self, now: Time, name: String, seconds: u32) {
        let tube = self.tubes.entry(name.clone()).or_default();
        tube.pauses += 1;
        let deadline = now + Time::from(seconds) * SECOND;
        let pause = (seconds > 0).then_some((deadline, seconds));
        if let Some((before, _)) = std::mem::replace(&mut tube.pause, pause) {
            self.deadlines.remove(&(before, Timer::Pause(name.clone())));
        }
        if pause.is_some() {
            self.deadlines.insert((deadline, Timer::Pause(name)));
        } else {
            self.wakeups += 1;
        }
    }

    /// Returns the replicas through which jobs are reserved.
    pub fn holders(&self) -> BTreeSet<u64> {
        let mut holders = BTreeSet::new();
        let mut next = self.reserved.get_min();
        while let Some((client, ..)) = next {
            holders.insert(client.replica);
            // Skip the other reservations of this replica, of which there may be many.
            let last = Client {
                replica: client.replica,
                connection: u64::MAX,
            };
            next = self.reserved.get_next(reservations_of(last).end());
        }
        holders
    }

    /// Releases all jobs that are reserved by a range of disconnected clients.
    pub fn leave(&mut self, clients: impl RangeBounds<Reservation>) {
        let ids: Vec<u64> = self.reserved.range(clients).map(|(.., id)| *id).collect();
        for id in ids {
            let job = self.take(id).expect("reserved job should exist");
            self.insert(id, job, JobState::Ready);
        }
    }

    /// Like [`leave`](Self::leave), for clients whose replica has failed. The reservations are not
    /// counted, because they may not have been delivered, and frameworks such as Laravel give up on
    /// a job after a number of reservations.
    pub fn revoke(&mut self, clients: impl RangeBounds<Reservation> + Clone) {
        for (.., id) in self.reserved.range(clients.clone()) {
            let reserves = &mut self.jobs[id].counters.reserves;
            *reserves = reserves.saturating_sub(1);
        }
        self.leave(clients);
    }

    fn take_reserved(&mut self, client: Client, id: u64) -> Option<Job> {
        self.take_if(
            id,
            |state| matches!(state, JobState::Reserved(holder, _) if holder == client),
        )
    }

    fn take_if(&mut self, id: u64, predicate: impl Fn(JobState) -> bool) -> Option<Job> {
        let job = self.jobs.get(&id)?;
        if predicate(job.state) {
            self.take(id)
        } else {
            None
        }
    }

    /// Removes a job and its index entries.
    fn take(&mut self, id: u64) -> Option<Job> {
        let job = *self.jobs.remove(&id)?;
        self.bytes -= job_bytes(&job);
        self.tubes[&job.tube].remove(id, &job);
        if let Some(time) = job.state.deadline() {
            self.deadlines.remove(&(time, Timer::Job(id)));
        }
        if let JobState::Reserved(client, deadline) = job.state {
            self.reserved.remove(&(client, deadline, id));
        }
        Some(job)
    }

    fn insert(&mut self, id: u64, mut job: Job, state: JobState) {
        job.state = state;
        self.bytes += job_bytes(&job);
        self.tubes[&job.tube].insert(id, &job);
        if let Some(time) = state.deadline() {
            self.deadlines.insert((time, Timer::Job(id)));
        }
        match state {
            JobState::Reserved(client, deadline) => {
                self.reserved.insert((client, deadline, id));
            }
            JobState::Ready => self.wakeups += 1,
            JobState::Delayed(_) | JobState::Buried(_) => {}
        }
        self.jobs.insert(id, Box::new(job));
    }
}

/// Queries.
impl Jobs {
    /// Returns a job.
    pub fn get(&self, id: u64) -> Option<&Job> {
        self.jobs.get(&id).map(Box::as_ref)
    }

    /// Returns the tube with this name, or `None` if the tube has never had a job or was dropped
    /// while idle.
    pub fn tube(&self, name: &str) -> Option<&Tube> {
        self.tubes.get(name)
    }

    /// Returns the tubes that have jobs or are paused, with their names.
    pub fn tubes(&self) -> impl Iterator<Item = (&String, &Tube)> {
        self.tubes.iter().filter(|(_, tube)| !tube.is_idle())
    }

    /// Returns the total number of jobs ever added.
    pub fn total(&self) -> u64 {
        self.last_id
    }

    /// Returns the approximate size of a snapshot, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the earliest deadline among the client's reserved jobs.
    pub fn earliest_deadline(&self, client: Client) -> Option<Time> {
        let first = self.reserved.range(reservations_of(client)).next();
        first.map(|(_, deadline, _)| *deadline)
    }

    /// Returns the indexes of the waiters that can get a job now. Each waiter is given as the list
    /// of tubes that it watches.
    pub fn matches(&self, waiting: &[Arc<[String]>]) -> Vec<usize> {
        let ready = |tube: &str| {
            let tube = self.tubes.get(tube).filter(|tube| tube.pause.is_none());
            tube.map_or(0, |tube| tube.ready.len())
        };
        let mut remaining = HashMap::new();
        let mut matched = Vec::new();
        for (index, tubes) in waiting.iter().enumerate() {
            for tube in tubes.iter() {
                let count: &mut usize = remaining
                    .entry(tube)
                    .or_insert_with(|| ready(tube.as_str()));
                if *count > 0 {
                    *count -= 1;
                    matched.push(index);
                    break;
                }
            }
        }
        matched
    }
}

fn job_bytes(job: &Job) -> usize {
    JOB_BYTES + job.tube.len() + job.body.len()
}

fn initial_state(now: Time, delay: u32) -> JobState {
    match delay {
        0 => JobState::Ready,
        delay => JobState::Delayed(now + Time::from(delay) * SECOND),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each `reserve` needs this deadline, so its cost must not depend on the client's jobs.
    #[test]
    fn earliest_deadline_visits_no_job() {
        let mut jobs = Jobs::default();
        let client = |connection| Client {
            replica: 1,
            connection,
        };
        for (connection, time_to_run) in [(1, 1), (3, 9), (3, 4), (3, 7), (4, 2)] {
            let schedule = Schedule {
                priority: 0,
                delay: 0,
                time_to_run,
            };
            let id = jobs.put(0, "mail".to_owned(), schedule, Bytes::new());
            jobs.reserve_job(0, client(connection), id).unwrap();
        }
        jobs.touch(4 * SECOND, client(3), 3).unwrap();
        jobs.jobs.clear();
        let deadlines = [2, 3, 5].map(|connection| jobs.earliest_deadline(client(connection)));
        assert_eq!(deadlines, [None, Some(7 * SECOND), None]);
    }

    #[test]
    fn maximum_values_do_not_overflow() {
        let mut jobs = Jobs::default();
        let max = u32::MAX;
        let now = i64::MAX as Time;
        let client = Client {
            replica: 1,
            connection: 1,
        };
        let schedule = Schedule {
            priority: max,
            delay: max,
            time_to_run: max,
        };
        let id = jobs.put(now, "mail".to_owned(), schedule, Bytes::new());
        let counters = JobCounters {
            reserves: max,
            timeouts: max,
            releases: max,
            buries: max,
            kicks: max,
        };
        jobs.jobs[&id].counters = counters;
        jobs.pause(now, "mail".to_owned(), max);
        jobs.reserve_job(now, client, id).unwrap();
        jobs.release(now, client, id, max, max).unwrap();
        jobs.reserve_job(now, client, id).unwrap();
        jobs.bury(client, id, max).unwrap();
        assert_eq!(jobs.kick("mail", max), 1);
        jobs.reserve_job(now, client, id).unwrap();
        jobs.advance(Time::MAX);
        assert_eq!((jobs.timeouts, jobs.jobs[&id].counters), (1, counters));
    }
}
