//! Checks each step of a running member, and sends its messages.

use std::mem;

use littleraft_core::message::Body;
use littleraft_core::{Campaign, Input, Message, Raft, RaftEvent, ReplicaId, State};

use super::World;
use crate::checks::{Checks, Step};
use crate::clock::MILLI;
use crate::events::SimEvent;
use crate::host::recorder::{Outbox, StepOutputs};
use crate::report::Violation;
use crate::state_machine::Simulated;

impl<M: Simulated> World<'_, M> {
    pub(super) fn handle_step(&mut self, id: u64, raft: Box<Raft>, outputs: StepOutputs) {
        if let Err(violation) = self.check_step(id, &raft, &outputs) {
            return self.violate(violation.invariant, violation.description);
        }
        self.record_disk_work(id, &raft, &outputs);
        self.record_snapshots(id, &outputs);
        if let Some(point) = witness_coverage_point(self.member(id).raft(), &raft, &outputs) {
            self.reach(point);
        }
        let state = raft.state();
        let term = raft.term();
        let cluster = raft.config().cluster;
        let previous = mem::replace(&mut self.member(id).raft, raft);
        // The core must tolerate delayed reports of the applied index.
        if previous.last_applied() < self.member(id).raft.last_applied()
            && self.random.chance_permille(20)
        {
            self.member(id).injector.input(Input::Applied(previous.last_applied()));
        }
        if state == State::Leader {
            self.check_first_commit(id);
        }
        if state == State::Leader && cluster == self.cluster {
            self.record_leader(id, term);
            self.schedule_change_partition(id);
        }
        self.observe_volume(id);
        self.pause_in_round(id, &outputs.outbox.messages);
        self.send_from(id, outputs.outbox);
    }

    /// Checks and sends the log worker's acknowledgments, or the notices of a stopping leader.
    pub(super) fn send_between_steps(&mut self, id: u64, outbox: Outbox) {
        if let Some(checks) = self.checks_of(id)
            && let Err(violation) = checks.check_sync(ReplicaId(id), &outbox.messages)
        {
            return self.violate(violation.invariant, violation.description);
        }
        self.send_from(id, outbox);
    }

    /// Returns the checks of a replica's cluster, if that cluster is checked.
    fn checks_of(&mut self, id: u64) -> Option<&mut Checks> {
        let cluster = self.process(id).cluster;
        match cluster {
            _ if self.ledger.lock().is_closed => None,
            cluster if cluster == self.cluster => Some(&mut self.checks),
            cluster => self.bootstrap.candidates.get_mut(&cluster),
        }
    }

    fn check_step(&mut self, id: u64, raft: &Raft, outputs: &StepOutputs) -> Result<(), Violation> {
        let previous = self.member(id).raft.config().timing.election;
        let timeout = raft.config().timing.election.min(previous);
        for event in &outputs.events {
            if let RaftEvent::ElectionStarted(Campaign::Silence(Some(leader), silence)) = event
                && *silence < timeout
            {
                let text = format!(
                    "{id} started a campaign despite recent contact with its leader {leader}"
                );
                self.violate("no disruptive campaigns", text);
            }
        }
        let step = Step {
            now: self.now,
            id: ReplicaId(id),
            raft,
            sends: &outputs.outbox.messages,
            write: outputs.write.as_ref(),
        };
        self.checks_of(id).map_or(Ok(()), |checks| checks.check_step(&step))
    }

    fn record_disk_work(&mut self, id: u64, raft: &Raft, outputs: &StepOutputs) {
        if outputs.write.is_some() && self.process(id).is_syncing {
            self.reach("write issued during sync");
        }
        let reads = &mut self.process(id).log_reads;
        for fetch in &outputs.fetches {
            reads.request(fetch, raft);
        }
        for point in mem::take(&mut reads.reached) {
            self.reach(point);
        }
    }

    /// Schedules a fault if the member has begun to receive a snapshot.
    fn record_snapshots(&mut self, id: u64, outputs: &StepOutputs) {
        let member = self.member(id);
        member.installs += u64::from(outputs.installs_snapshot);
        let points: Vec<_> = outputs
            .outbox
            .messages
            .iter()
            .filter_map(|sent| member.record_snapshot_reply(sent))
            .collect();
        member.snapshot_probes.extend(&outputs.snapshot_probes);
        for point in points {
            self.reach(point);
            let after = self.random.between(MILLI, 100 * MILLI);
            self.enqueue(after, SimEvent::Interrupt(id));
        }
    }

    fn record_leader(&mut self, id: u64, term: u64) {
        match self.leaders.insert(term, id) {
            Some(other) if other != id => {
                let text = format!("replicas {other} and {id} are both leader of term {term}");
                self.violate("election safety", text);
            }
            Some(_) => {}
            None => {
                self.reach("leader elected");
                self.log_event(format!("{id} becomes leader of term {term}"));
                if self.now < self.faults.isolate_leaders_until {
                    let max_delay = self.random.pick(&[MILLI, 20 * MILLI, 200 * MILLI]);
                    let after = self.random.below(max_delay);
                    self.enqueue(after, SimEvent::IsolateLeader(id));
                }
                self.schedule_request_burst(id);
            }
        }
    }
}

fn witness_coverage_point(
    before: &Raft,
    after: &Raft,
    outputs: &StepOutputs,
) -> Option<&'static str> {
    let is_transfer = |message: &Message| matches!(message.body, Body::TimeoutNow);
    if !after.config().witness {
        None
    } else if outputs.outbox.messages.iter().any(is_transfer) {
        Some("witness transferred leadership")
    } else if after.base().index > before.last().index {
        Some("witness log reset to snapshot metadata")
    } else {
        (after.base().index > before.base().index).then_some("witness dropped replicated entries")
    }
}
