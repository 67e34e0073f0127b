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
const FORGET_EVERY: u64 = 10_000;

/// The size of a job in a snapshot, excluding its tube name and body.
const JOB_BYTES: usize = 50;

/// The client, deadline and ID of a reserved job.
pub type Reservation = (Client, Time, u64);

/// Returns the range of a client's reservations.
pub fn held_by(client: Client) -> RangeInclusive<Reservation> {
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
    pub chances: u64,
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
        while let Some((time, ending)) = self.deadlines.get_min().cloned() {
            if time > now {
                return;
            }
            match &ending {
                Timer::Job(id) => {
                    let mut job = self.take(*id).expect("job with a deadline should exist");
                    if let JobState::Reserved(..) = job.place {
                        job.history.timeouts = job.history.timeouts.saturating_add(1);
                        self.timeouts += 1;
                    }
                    self.insert(*id, job, JobState::Ready);
                }
                Timer::Pause(tube) => {
                    self.tubes[tube].pause = None;
                    self.deadlines.remove(&(time, ending));
                    self.chances += 1;
                }
            }
        }
    }

    /// Returns the next time at which [`advance`](Self::advance) has work to do.
    pub fn next_deadline(&self) -> Option<Time> {
        self.deadlines.get_min().map(|(time, _)| *time)
    }

    /// Adds a job and returns its ID.
    pub fn put(&mut self, now: Time, tube: String, order: Schedule, body: Bytes) -> u64 {
        self.last_id += 1;
        if self.last_id.is_multiple_of(FORGET_EVERY) {
            let tubes = self.tubes.iter().filter(|(_, tube)| !tube.is_idle());
            self.tubes = tubes
                .map(|(name, tube)| (name.clone(), tube.clone()))
                .collect();
        }
        let place = after(now, order.delay);
        let job = Job {
            tube,
            order,
            body,
            created: now,
            place,
            history: JobCounters::default(),
        };
        self.tubes.entry(job.tube.clone()).or_default().total_jobs += 1;
        self.insert(self.last_id, job, place);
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
        let mut job = self.take_if(id, |place| !matches!(place, JobState::Reserved(..)))?;
        job.history.reserves = job.history.reserves.saturating_add(1);
        let until = job.reservation_deadline(now);
        self.insert(id, job, JobState::Reserved(client, until));
        Some(id)
    }

    /// Deletes a job, unless another client has reserved it.
    pub fn delete(&mut self, client: Client, id: u64) -> Option<u64> {
        let is_free = |place| match place {
            JobState::Reserved(by, _) => by == client,
            _ => true,
        };
        let job = self.take_if(id, is_free)?;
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
        job.history.releases = job.history.releases.saturating_add(1);
        (job.order.priority, job.order.delay) = (priority, delay);
        self.insert(id, job, after(now, delay));
        Some(id)
    }

    /// Buries a reserved job.
    pub fn bury(&mut self, client: Client, id: u64, priority: u32) -> Option<u64> {
        let mut job = self.take_reserved(client, id)?;
        job.history.buries = job.history.buries.saturating_add(1);
        job.order.priority = priority;
        self.burials += 1;
        self.insert(id, job, JobState::Buried(self.burials));
        Some(id)
    }

    /// Restarts the time-to-run (TTR) timer of a reserved job.
    pub fn touch(&mut self, now: Time, client: Client, id: u64) -> Option<u64> {
        let job = self.take_reserved(client, id)?;
        let until = job.reservation_deadline(now);
        self.insert(id, job, JobState::Reserved(client, until));
        Some(id)
    }

    /// Makes up to `bound` buried jobs ready, or up to `bound` delayed jobs if no job is buried.
    /// Returns the number of jobs that became ready.
    pub fn kick(&mut self, tube: &str, bound: u32) -> u64 {
        let Some(tube) = self.tubes.get(tube) else {
            return 0;
        };
        let aside = if tube.buried.is_empty() {
            &tube.delayed
        } else {
            &tube.buried
        };
        let ids: Vec<u64> = aside
            .iter()
            .take(bound as usize)
            .map(|(_, id)| *id)
            .collect();
        ids.into_iter().filter_map(|id| self.kick_job(id)).count() as u64
    }

    /// Makes a buried or delayed job ready.
    pub fn kick_job(&mut self, id: u64) -> Option<u64> {
        let is_aside = |place| matches!(place, JobState::Buried(_) | JobState::Delayed(_));
        let mut job = self.take_if(id, is_aside)?;
        job.history.kicks = job.history.kicks.saturating_add(1);
        self.insert(id, job, JobState::Ready);
        Some(id)
    }

    /// Pauses reservations from a tube. A duration of zero seconds ends the current pause.
    pub fn pause(&mut self, now: Time, name: String, seconds: u32) {
        let tube = self.tubes.entry(name.clone()).or_default();
        tube.pauses += 1;
        let until = now + Time::from(seconds) * SECOND;
        let pause = (seconds > 0).then_some((until, seconds));
        if let Some((before, _)) = std::mem::replace(&mut tube.pause, pause) {
            self.deadlines.remove(&(before, Timer::Pause(name.clone())));
        }
        match pause {
            Some(_) => drop(self.deadlines.insert((until, Timer::Pause(name)))),
            None => self.chances += 1,
        }
    }

    /// Returns the replicas through which jobs are reserved.
    pub fn holders(&self) -> BTreeSet<u64> {
        let after = |&replica: &u64| {
            let last = Client {
                replica,
                connection: u64::MAX,
            };
            self.reserved.get_next(held_by(last).end())
        };
        let replica = |(client, ..): &Reservation| client.replica;
        let first = self.reserved.get_min().map(replica);
        std::iter::successors(first, |id| after(id).map(replica)).collect()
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
            let reserves = &mut self.jobs[id].history.reserves;
            *reserves = reserves.saturating_sub(1);
        }
        self.leave(clients);
    }

    fn take_reserved(&mut self, client: Client, id: u64) -> Option<Job> {
        self.take_if(
            id,
            |place| matches!(place, JobState::Reserved(by, _) if by == client),
        )
    }

    fn take_if(&mut self, id: u64, has_place: impl Fn(JobState) -> bool) -> Option<Job> {
        let job = self.jobs.get(&id)?;
        if has_place(job.place) {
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
        if let Some(time) = job.place.deadline() {
            self.deadlines.remove(&(time, Timer::Job(id)));
        }
        if let JobState::Reserved(client, until) = job.place {
            self.reserved.remove(&(client, until, id));
        }
        Some(job)
    }

    fn insert(&mut self, id: u64, mut job: Job, place: JobState) {
        job.place = place;
        self.bytes += job_bytes(&job);
        self.tubes[&job.tube].insert(id, &job);
        if let Some(time) = place.deadline() {
            self.deadlines.insert((time, Timer::Job(id)));
        }
        match place {
            JobState::Reserved(client, until) => drop(self.reserved.insert((client, until, id))),
            JobState::Ready => self.chances += 1,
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
        let first = self.reserved.range(held_by(client)).next();
        first.map(|(_, deadline, _)| *deadline)
    }

    /// Returns the indexes of the waiters that can get a job now. Each waiter is given as the list
    /// of tubes that it watches.
    pub fn matches(&self, waiting: &[Arc<[String]>]) -> Vec<usize> {
        let ready = |tube: &str| {
            let tube = self.tubes.get(tube).filter(|tube| tube.pause.is_none());
            tube.map_or(0, |tube| tube.ready.len())
        };
        let mut left = HashMap::new();
        let mut has_job = |tube| {
            let left: &mut usize = left.entry(tube).or_insert_with(|| ready(tube));
            let is_left = *left > 0;
            *left -= usize::from(is_left);
            is_left
        };
        let served = waiting.iter().enumerate();
        let served = served.filter(|(_, tubes)| tubes.iter().any(|tube| has_job(tube.as_str())));
        served.map(|(at, _)| at).collect()
    }
}

fn job_bytes(job: &Job) -> usize {
    JOB_BYTES + job.tube.len() + job.body.len()
}

fn after(now: Time, delay: u32) -> JobState {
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
            let order = Schedule {
                priority: 0,
                delay: 0,
                time_to_run,
            };
            let id = jobs.put(0, "mail".to_owned(), order, Bytes::new());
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
        let most = u32::MAX;
        let now = i64::MAX as Time;
        let client = Client {
            replica: 1,
            connection: 1,
        };
        let order = Schedule {
            priority: most,
            delay: most,
            time_to_run: most,
        };
        let id = jobs.put(now, "mail".to_owned(), order, Bytes::new());
        let history = JobCounters {
            reserves: most,
            timeouts: most,
            releases: most,
            buries: most,
            kicks: most,
        };
        jobs.jobs[&id].history = history;
        jobs.pause(now, "mail".to_owned(), most);
        jobs.reserve_job(now, client, id).unwrap();
        jobs.release(now, client, id, most, most).unwrap();
        jobs.reserve_job(now, client, id).unwrap();
        jobs.bury(client, id, most).unwrap();
        assert_eq!(jobs.kick("mail", most), 1);
        jobs.reserve_job(now, client, id).unwrap();
        jobs.advance(Time::MAX);
        assert_eq!((jobs.timeouts, jobs.jobs[&id].history), (1, history));
    }
}
