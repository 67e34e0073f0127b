//! Turns the successive statuses of a replica into reports.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use littleraft::Replica;
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft::status::{State, Status};

use super::clock::{millis, now};
use super::probe::Probe;
use super::report::{Report, now_micros};
use super::throughput::Throughput;

/// The observations that span several statuses.
pub struct Sampler {
    run: u64,
    /// The term and the leader under which the throughput and the probe were measured.
    leadership: (u64, Option<ReplicaId>),
    throughput: Throughput,
    probe: Probe,
    contacts: BTreeMap<ReplicaId, f64>,
}

impl Sampler {
    pub fn new() -> Self {
        Self {
            run: now_micros(),
            leadership: (0, None),
            throughput: Throughput::new(Instant::now(), 0),
            probe: Probe::default(),
            contacts: BTreeMap::new(),
        }
    }

    /// Checks that `replica` can serve a read, or stops checking if it is `None`.
    pub fn probe<M: RawStateMachine>(&mut self, replica: Option<&Replica<M>>) {
        match replica {
            Some(replica) => self.probe.update(replica),
            None => self.probe = Probe::default(),
        }
    }

    /// Returns a report without events. `syncs` are the latencies since the last call.
    pub fn report(&mut self, status: &Status, syncs: Vec<Duration>) -> Report {
        let leadership = (status.term, status.leader);
        if self.leadership != leadership {
            self.leadership = leadership;
            // The commit index may now jump over the entries of earlier terms, as after a restart.
            self.throughput = Throughput::new(Instant::now(), status.last_index);
            self.probe = Probe::default();
        }
        self.record_contacts(status);
        let mut report = Report::new(self.run, status, self.probe.has_failed());
        report.replica.metrics = self.throughput.update(Instant::now(), status.committed, syncs);
        report.contacts = self.contacts.iter().map(|(id, time)| (id.to_string(), *time)).collect();
        report
    }

    fn record_contacts(&mut self, status: &Status) {
        let time = now();
        if status.state == State::Leader {
            // A new leader also lists the members that have not had time to respond.
            let responding = status.followers.iter().filter(|follower| follower.durable > 0);
            self.contacts.extend(responding.map(|follower| (follower.id, time)));
            self.contacts.retain(|id, _| status.membership.member(*id).is_some());
        } else if let Some((leader, silence)) = status.leader.zip(status.since_last_contact) {
            // The other members now respond to that leader, which outdates their times.
            self.contacts = BTreeMap::from([(leader, time - millis(silence))]);
        }
    }
}
