//! A group goes on as long as a majority of it works, whatever happens to the other replicas (rule 14).

use std::collections::BTreeSet;
use std::fmt::Debug;

use little_raft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::{Due, World};
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Repairs only a part of the group, and checks that it commits without the others. They may have entries that this
    /// part lacks.
    pub(super) fn repair_half(&mut self) -> Result<(), Violation> {
        // A replica that has lost its data may be missing in the majority. So may one through which others find each other.
        if self.data_loss.is_some() || self.may_lose_contact() {
            return Ok(());
        }
        let kinds = [Fault::Pause, Fault::HungDisk, Fault::Kill, Fault::Isolated];
        let kinds = kinds.into_iter().filter(|fault| self.faults.allows(*fault));
        let kinds: Vec<Fault> = kinds.collect();
        if kinds.is_empty() {
            return Ok(());
        }
        let broken = self.draw_broken();
        self.repair_all();
        self.say(format!("but for {broken:?}"));
        for id in &broken {
            let kind = self.random.pick(&kinds);
            self.break_down(*id, kind);
        }
        // After a restart of all, no replica knows a leader.
        let restarts = self.random.chance(400);
        let well: Vec<u64> = self.seats.keys().copied().collect();
        let well: Vec<u64> = well.into_iter().filter(|id| !broken.contains(id)).collect();
        for id in well.iter().filter(|_| restarts) {
            self.cut_power(*id);
            self.at(MILLI, Due::Start(*id));
        }
        self.commit_again(&well, "a majority was repaired")
    }

    /// Draws the replicas that stay broken. Without them the group must be able to go on.
    fn draw_broken(&mut self) -> BTreeSet<u64> {
        let mut ids: Vec<u64> = self.seats.keys().copied().collect();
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

    /// Breaks a replica until all is repaired.
    pub(super) fn break_down(&mut self, id: u64, kind: Fault) {
        match kind {
            Fault::Pause => self.standstill(id).is_paused = true,
            Fault::HungDisk => self.standstill(id).disk_hangs = true,
            Fault::Kill => {
                self.end(id);
                self.seats[&id].disk.survive_kill();
                let starts = |due: &Due| matches!(due, Due::Start(of) if *of == id);
                self.due.retain(|_, due| !starts(due));
            }
            // It is heard, and hears nobody.
            Fault::OneWay => {
                let others = self.seats.keys().copied();
                self.cut.extend(others.map(|other| (other, id)));
            }
            _ => {
                let others = self.seats.keys().copied();
                let links = others.flat_map(|other| [(id, other), (other, id)]);
                self.cut.extend(links);
            }
        }
    }

    /// Checks that a command is committed within ten of the longest election timeouts. Before that, earlier operations
    /// may end, and logs may catch up.
    pub(super) fn commit_again(&mut self, well: &[u64], when: &str) -> Result<(), Violation> {
        self.pass(3 * SECOND)?;
        if self.shortest_log(well) == 0 {
            // An initial member without data waits for those that don't answer.
            self.pass(10 * SECOND)?;
        }
        let before = self.clients.counts.applied;
        let (mut since, mut length) = (self.now, 0);
        while self.clients.counts.applied == before {
            let shortest = self.shortest_log(well);
            if shortest > length {
                (since, length) = (self.now, shortest);
            }
            if self.now > since + 20 * self.election_nanos() {
                // A change of members that was under way may have made others necessary.
                if !self.checks.are_enough(|id| well.contains(&id)) {
                    return Ok(());
                }
                let text = format!("{when}, and {well:?} commit nothing");
                self.violate("liveness", text);
            }
            well.iter().for_each(|id| self.ask_for_command(*id));
            self.pass(20 * MILLI)?;
        }
        Ok(())
    }

    /// Goes on until this is so. Returns `false` if it isn't after ten seconds.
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
                .member(little_raft::cluster::ReplicaId(**id))
                .is_some()
        };
        let running = well.iter().filter(belongs);
        let running = running.filter_map(|id| self.seats[id].running.as_ref());
        let lasts = running.map(|replica| replica.raft().durable());
        lasts.min().unwrap_or_default()
    }
}
