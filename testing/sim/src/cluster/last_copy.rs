//! Losses that no code can make good. A majority is wiped, or members are restored from older copies of their directories.
//! Writes may be lost then, so the usual checks end here, and this happens last in a run.
//!
//! One replica still has everything. It keeps its data, stops serving once it sees that the others differ, and names the
//! cause.

use std::fmt::Debug;

use little_raft::cluster::ReplicaId;
use little_raft::raw::RawStateMachine;

use super::checks::Image;
use super::disk::SimDisk;
use super::fault::Fault;
use super::world::{Due, World};
use crate::clock::{MILLI, SECOND};
use crate::report::{Violation, ensure};

/// The time within which the others elect a leader, or the last copy notices that they differ.
const PATIENCE: u64 = 20 * SECOND;
/// Longer than an initial member without data waits for others that don't answer.
const LATE: u64 = 12 * SECOND;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Lets all replicas but one lose something, in some runs.
    pub(super) fn leave_one_copy(&mut self) -> Result<(), Violation> {
        let kinds = [Fault::OlderCopy, Fault::WipedMajority];
        let kinds = kinds.into_iter().filter(|fault| self.faults.allows(*fault));
        let kinds: Vec<Fault> = kinds.collect();
        let mut voters = self.members();
        let all_are_full = voters.iter().all(|id| !self.seats[id].setup.is_witness);
        voters.retain(|id| self.can_be_spared(*id) && self.votes(*id));
        if kinds.is_empty() || voters.len() < 3 || !all_are_full {
            return Ok(());
        }
        match self.random.pick(&kinds) {
            Fault::OlderCopy if self.members().len() == 3 && self.random.chance(500) => {
                let leader = self.leader();
                let (first, others): (Vec<u64>, Vec<u64>) =
                    voters.into_iter().partition(|id| Some(*id) == leader);
                let all = [first, self.in_any_order(others)].concat();
                all.try_into()
                    .map_or(Ok(()), |all| self.remember_a_loss(all))
            }
            Fault::OlderCopy => self.restore_older_copies(voters),
            _ => self.empty_majority(voters),
        }
    }

    fn votes(&self, id: u64) -> bool {
        let running = self.seats[&id].running.as_ref();
        running.is_some_and(|replica| replica.membership().is_voter(ReplicaId(id)))
    }

    /// ```text
    ///   1   restored from an older copy     elects a leader together with 2
    ///   2   was cut off, and is behind
    ///   3   has everything                  comes back after that
    /// ```
    fn restore_older_copies(&mut self, voters: Vec<u64>) -> Result<(), Violation> {
        let Some(leader) = self.leader().filter(|id| voters.contains(id)) else {
            return Ok(());
        };
        let mut others = self.in_any_order(voters);
        others.retain(|id| *id != leader);
        let behind = others.split_off(others.len().div_ceil(2));
        let mut restored = self.in_any_order([others, vec![leader]].concat());
        let last = restored.pop().expect("it has the leader");

        let disks = restored.iter().map(|id| self.seats[id].disk.copy());
        let copies: Vec<SimDisk> = disks.collect();
        if self.leave_behind(&behind, leader, last)?.is_none() {
            return Ok(());
        }

        self.say(format!(
            "{restored:?} get older copies, and {last} has everything"
        ));
        let kept = self.begin_last_copy(last);
        for (id, copy) in restored.iter().zip(copies) {
            self.replace_disk(*id, copy);
        }
        let others = [restored, behind].concat();
        others.iter().for_each(|id| self.start(*id));
        if !self.commit_by(&others)? {
            return Ok(());
        }
        self.start(last);
        let until = self.now + PATIENCE;
        while self.seats[&last].running.is_some() && self.now < until {
            self.pass(20 * MILLI)?;
        }
        self.check_cause(last)?;
        // It remembers the cause.
        self.start(last);
        self.check_cause(last)?;
        self.reach(Fault::OlderCopy.name());
        self.check_kept(last, &kept)
    }

    /// The wiped initial members must not bootstrap the group again while the last copy answers them.
    fn empty_majority(&mut self, voters: Vec<u64>) -> Result<(), Violation> {
        let majority = voters.len() / 2 + 1;
        let mut wiped = self.in_any_order(voters);
        let last = wiped.pop().expect("there are three");
        wiped.retain(|id| !self.seats[id].setup.bootstrap.initial_members.is_empty());
        wiped.truncate(majority);
        if wiped.len() < majority {
            return Ok(());
        }
        self.say(format!("{wiped:?} are wiped, and {last} has everything"));
        let kept = self.begin_last_copy(last);
        for id in &wiped {
            let directory_id = self.random.next() | 1;
            let seat = self.seats.get_mut(id).expect("it is seated");
            seat.setup.bootstrap.directory_id = directory_id;
            self.replace_disk(*id, SimDisk::default());
        }
        let others: Vec<u64> = self
            .seats
            .keys()
            .copied()
            .filter(|id| *id != last)
            .collect();
        others.into_iter().for_each(|id| self.start(id));
        let late = self.random.pick(&[0, SECOND, LATE]);
        self.pass(late)?;
        self.start(last);
        // Initial members ask only each other, and don't wait for ever.
        let is_initial_member = !self.seats[&last].setup.bootstrap.initial_members.is_empty();
        let is_asked = is_initial_member && late < LATE;
        let until = self.now + LATE;
        while self.now < until {
            self.pass(20 * MILLI)?;
            let initial_member = wiped.iter().find(|id| is_asked && self.says_to_lead(**id));
            self.ensure(initial_member.is_none(), "bootstrapped once", || {
                format!(
                    "replica {initial_member:?} was wiped, and leads though {last} has everything"
                )
            })?;
        }
        self.reach(Fault::WipedMajority.name());
        self.check_kept(last, &kept)
    }

    /// Stops all replicas and ends the usual checks. Returns the log that the last copy must keep.
    fn begin_last_copy(&mut self, last: u64) -> Image {
        self.ledger.open().is_closed = true;
        for id in self.seats.keys().copied().collect::<Vec<_>>() {
            self.end(id);
            self.seats[&id].disk.survive_kill();
        }
        self.cut.clear();
        self.due.retain(|_, due| !matches!(due, Due::Start(_)));
        self.seats[&last].durable.look().clone()
    }

    pub(super) fn replace_disk(&mut self, id: u64, disk: SimDisk) {
        let seat = self.seats.get_mut(&id).expect("it is seated");
        seat.disk = disk;
        seat.durable.forget();
    }

    pub(super) fn in_any_order(&mut self, mut ids: Vec<u64>) -> Vec<u64> {
        ids.sort_by_cached_key(|_| self.random.next());
        ids
    }

    fn term_and_committed(&self, id: u64) -> (u64, u64) {
        let running = self.seats[&id].running.as_ref();
        let progress = running.map(|replica| replica.progress());
        progress.map_or((0, 0), |progress| (progress.term, progress.committed))
    }

    /// Cuts off those who shall be `behind`, and lets the leader commit three commands. Returns the index that `last` has committed
    /// then, unless something came in between.
    pub(super) fn leave_behind(
        &mut self,
        behind: &[u64],
        leader: u64,
        last: u64,
    ) -> Result<Option<u64>, Violation> {
        let (term, before) = self.term_and_committed(last);
        for id in behind {
            self.break_down(*id, Fault::Isolated);
        }
        for _ in 0..3 {
            self.commit_by(&[leader])?;
        }
        let (now, committed) = self.term_and_committed(last);
        Ok((now == term && committed >= before + 3).then_some(committed))
    }

    /// Waits until one of these replicas has applied another command. Returns whether one has.
    pub(super) fn commit_by(&mut self, ids: &[u64]) -> Result<bool, Violation> {
        let (before, until) = (self.clients.counts.applied, self.now + PATIENCE);
        while self.clients.counts.applied == before && self.now < until {
            ids.iter().for_each(|id| self.ask_for_command(*id));
            self.pass(20 * MILLI)?;
        }
        Ok(self.clients.counts.applied > before)
    }

    pub(super) fn ensure(
        &self,
        holds: bool,
        invariant: &'static str,
        what: impl FnOnce() -> String,
    ) -> Result<(), Violation> {
        ensure(holds, invariant, what).map_err(|violation| self.told(violation))
    }

    /// Checks that the last copy has stopped, and says that the others have lost entries.
    fn check_cause(&self, last: u64) -> Result<(), Violation> {
        let seat = &self.seats[&last];
        let names_it = seat.last_words.contains("have lost entries");
        self.ensure(
            seat.running.is_none() && names_it,
            "the last copy stops",
            || {
                let words = &seat.last_words;
                format!("the others have lost entries that {last} has, and it says: {words:?}")
            },
        )
    }

    fn check_kept(&self, last: u64, kept: &Image) -> Result<(), Violation> {
        let now = self.seats[&last].durable.look().clone();
        self.ensure(now.continues(kept), "the last copy is kept", || {
            format!("{last} had everything: {kept}. Now it has {now}")
        })
    }
}
