//! Checks that the cluster makes progress as long as a majority is healthy, regardless of the other
//! replicas.

use std::collections::BTreeSet;
use std::fmt::Debug;

use littleraft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::{SimEvent, World};
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Repairs only part of the cluster, and checks that the repaired replicas can commit entries
    /// on their own, even if the remaining replicas have additional entries.
    pub(super) fn repair_half(&mut self) -> Result<(), Violation> {
        // Skip the check if the majority might depend on a replica that has lost its data, or on a
        // replica that is needed for address discovery.
        if self.faults.data_loss.is_some() || self.may_lose_contact() {
            return Ok(());
        }
        let kinds = [Fault::Pause, Fault::HungDisk, Fault::Kill, Fault::Isolated];
        let kinds = kinds.into_iter().filter(|fault| self.faults.allows(*fault));
        let kinds: Vec<Fault> = kinds.collect();
        if kinds.is_empty() {
            return Ok(());
        }
        let broken = self.generate_broken();
        self.repair_all();
        self.log_event(format!("except for {broken:?}"));
        for id in &broken {
            let kind = self.random.pick(&kinds);
            self.break_down(*id, kind);
        }
        // Sometimes restart all replicas, so that none of them starts with a known leader.
        let restarts = self.random.chance(400);
        let well: Vec<u64> = self.hosts.keys().copied().collect();
        let well: Vec<u64> = well.into_iter().filter(|id| !broken.contains(id)).collect();
        for id in well.iter().filter(|_| restarts) {
            self.cut_power(*id);
            self.at(MILLI, SimEvent::Start(*id));
        }
        self.commit_again(&well, "a majority was repaired")
    }

    /// Picks the replicas that stay faulty, such that the rest can still make progress.
    fn generate_broken(&mut self) -> BTreeSet<u64> {
        let mut ids: Vec<u64> = self.hosts.keys().copied().collect();
        let begin = self.random.below(ids.len() as u64) as usize;
        ids.rotate_left(begin);
        let most = self.random.between(0, ids.len() as u64) as usize;
        let mut broken = BTreeSet::new();
        for id in ids.into_iter().take(most) {
            broken.insert(id);
            if !self.checks.are_enough(|id| !broken.contains(&id)) {
                broken.remove(&id);
            }
        }
        broken
    }

    /// Injects a fault that lasts until it is explicitly repaired.
    pub(super) fn break_down(&mut self, id: u64, kind: Fault) {
        match kind {
            Fault::Pause => self.stall(id).is_paused = true,
            Fault::HungDisk => self.stall(id).disk_hangs = true,
            Fault::Kill => {
                self.end(id);
                self.hosts[&id].disk.survive_kill();
                let starts = |due: &SimEvent| matches!(due, SimEvent::Start(of) if *of == id);
                self.queue.cancel(starts);
            }
            // The replica can send but not receive.
            Fault::OneWay => {
                let others = self.hosts.keys().copied();
                self.network.cut.extend(others.map(|other| (other, id)));
            }
            _ => self.network.separate(id, self.hosts.keys().copied()),
        }
    }

    /// Checks that a command is committed within ten times the maximum election timeout. Before
    /// submitting the command, this method waits for earlier operations to finish and for lagging
    /// replicas to catch up.
    pub(super) fn commit_again(&mut self, well: &[u64], when: &str) -> Result<(), Violation> {
        self.pass(3 * SECOND)?;
        let before = self.clients.counts.applied;
        // Growing logs extend the wait, but they may grow forever without a commit.
        let deadline = self.now + 300 * SECOND;
        let (mut since, mut length) = (self.now, 0);
        while self.clients.counts.applied == before {
            let shortest = self.shortest_log(well);
            if shortest > length {
                (since, length) = (self.now, shortest);
            }
            if self.now > deadline.min(since + 20 * self.effective_timeout()) {
                // A membership change in progress may have changed the quorum.
                if !self.checks.are_enough(|id| well.contains(&id)) {
                    return Ok(());
                }
                let text = format!("{when}, but {well:?} cannot commit");
                self.violate("liveness", text);
            }
            well.iter().for_each(|id| self.request_command(*id));
            self.pass(20 * MILLI)?;
        }
        Ok(())
    }

    /// Runs until the condition holds. Returns `false` if it does not hold within ten seconds.
    pub(super) fn step_until(&mut self, is_so: impl Fn(&Self) -> bool) -> Result<bool, Violation> {
        let end = self.now + 10 * SECOND;
        while self.now < end && !is_so(self) {
            self.step()?;
        }
        Ok(is_so(self))
    }

    pub(super) fn pass(&mut self, nanos: u64) -> Result<(), Violation> {
        let end = self.now + nanos;
        while self.now < end {
            self.step()?;
        }
        Ok(())
    }

    fn shortest_log(&self, well: &[u64]) -> u64 {
        let members = self.checks.members();
        let belongs = |id: &&u64| {
            members
                .member(littleraft::membership::ReplicaId(**id))
                .is_some()
        };
        let running = well.iter().filter(belongs);
        let running = running.filter_map(|id| self.hosts[id].running.as_ref());
        let lasts = running.map(|replica| replica.raft().durable());
        lasts.min().unwrap_or_default()
    }
}
