//! Unrecoverable data loss: a majority is wiped, or members are restored from outdated backups.
//! Acknowledged writes may be lost, so these scenarios run last and disable the usual checks.
//!
//! One replica, called the *last copy*, still has all the data. It must keep that data, stop
//! serving requests once it detects that the other replicas have diverged, and report the cause.

use std::fmt::Debug;

use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;

use super::checks::LogImage;
use super::disk::SimDisk;
use super::fault::Fault;
use super::world::{SimEvent, World};
use crate::clock::{MILLI, SECOND};
use crate::report::{Violation, ensure};

/// The time allowed for the other replicas to elect a leader, or for the replica with the last copy
/// of the data to detect the divergence.
const PATIENCE: u64 = 20 * SECOND;
/// The time for which wiped members are observed.
const LATE: u64 = 5 * SECOND;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// In some runs, makes all replicas except one lose data.
    pub(super) fn leave_one_copy(&mut self) -> Result<(), Violation> {
        let kinds = [Fault::OlderCopy, Fault::WipedMajority];
        let kinds = kinds.into_iter().filter(|fault| self.faults.allows(*fault));
        let kinds: Vec<Fault> = kinds.collect();
        let mut voters = self.members();
        let all_are_full = voters.iter().all(|id| !self.hosts[id].setup.is_witness);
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
        let running = self.hosts[&id].running.as_ref();
        running.is_some_and(|replica| replica.membership().is_voter(ReplicaId(id)))
    }

    /// ```text
    ///   1   restored from an old backup     elects a leader together with 2
    ///   2   was partitioned, and is lagging
    ///   3   has all data                    restarts after the election
    /// ```
    fn restore_older_copies(&mut self, voters: Vec<u64>) -> Result<(), Violation> {
        let Some(leader) = self.leader().filter(|id| voters.contains(id)) else {
            return Ok(());
        };
        let mut others = self.in_any_order(voters);
        others.retain(|id| *id != leader);
        let behind = others.split_off(others.len().div_ceil(2));
        let mut restored = self.in_any_order([others, vec![leader]].concat());
        let last = restored.pop().expect("list should contain the leader");

        let disks = restored.iter().map(|id| self.hosts[id].disk.copy());
        let copies: Vec<SimDisk> = disks.collect();
        if self.leave_behind(&behind, leader, last)?.is_none() {
            return Ok(());
        }

        self.log_event(format!(
            "{restored:?} are restored from outdated backups, and {last} has all data"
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
        while self.hosts[&last].process.is_some() && self.now < until {
            self.pass(20 * MILLI)?;
        }
        self.check_cause(last)?;
        // The cause must persist across a restart.
        self.start(last);
        self.check_cause(last)?;
        self.reach(Fault::OlderCopy.name());
        self.check_kept(last, &kept)
    }

    /// Checks that wiped initial members do not bootstrap the cluster again while another initial
    /// member has not been wiped, even if that member is down.
    fn empty_majority(&mut self, voters: Vec<u64>) -> Result<(), Violation> {
        let majority = voters.len() / 2 + 1;
        let mut wiped = self.in_any_order(voters);
        let last = wiped.pop().expect("there should be at least three voters");
        let initial = self.initial_members.len();
        wiped.retain(|id| *id <= initial as u64);
        wiped.truncate(majority);
        if wiped.len() < majority || wiped.len() == initial {
            return Ok(());
        }
        self.log_event(format!("{wiped:?} are wiped, and {last} has all data"));
        let kept = self.begin_last_copy(last);
        for id in &wiped {
            self.replace_disk(*id, SimDisk::default());
        }
        let others: Vec<u64> = self
            .hosts
            .keys()
            .copied()
            .filter(|id| *id != last)
            .collect();
        others.into_iter().for_each(|id| self.start(id));
        let late = self.random.pick(&[0, SECOND, LATE]);
        self.pass(late)?;
        self.start(last);
        let until = self.now + LATE;
        while self.now < until {
            self.pass(20 * MILLI)?;
            let initial_member = wiped.iter().find(|id| self.claims_leadership(**id));
            self.ensure(initial_member.is_none(), "single bootstrap", || {
                format!(
                    "wiped replica {initial_member:?} became leader although {last} has all data"
                )
            })?;
        }
        self.reach(Fault::WipedMajority.name());
        self.check_kept(last, &kept)
    }

    /// Stops all replicas and disables the usual checks. Returns the log of replica `last`, which
    /// that replica must preserve.
    fn begin_last_copy(&mut self, last: u64) -> LogImage {
        self.ledger.open().is_closed = true;
        for id in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.end(id);
            self.hosts[&id].disk.survive_kill();
        }
        self.network.cut.clear();
        self.queue.cancel(|due| matches!(due, SimEvent::Start(_)));
        self.hosts[&last].durable.look().clone()
    }

    pub(super) fn replace_disk(&mut self, id: u64, disk: SimDisk) {
        let host = self.hosts.get_mut(&id).expect("replica should exist");
        host.disk = disk;
        host.durable.forget();
    }

    pub(super) fn in_any_order(&mut self, mut ids: Vec<u64>) -> Vec<u64> {
        ids.sort_by_cached_key(|_| self.random.next());
        ids
    }

    fn term_and_committed(&self, id: u64) -> (u64, u64) {
        let running = self.hosts[&id].running.as_ref();
        let progress = running.map(|replica| replica.progress());
        progress.map_or((0, 0), |progress| (progress.term, progress.committed))
    }

    /// Partitions the replicas in `behind` and commits three commands on the leader. Returns the
    /// resulting commit index of `last`, or `None` if the term changed or the commands were not
    /// committed.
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

    /// Submits commands to these replicas until a command is applied. Returns `false` on timeout.
    pub(super) fn commit_by(&mut self, ids: &[u64]) -> Result<bool, Violation> {
        let (before, until) = (self.clients.counts.applied, self.now + PATIENCE);
        while self.clients.counts.applied == before && self.now < until {
            ids.iter().for_each(|id| self.request_command(*id));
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
        ensure(holds, invariant, what).map_err(|violation| self.with_context(violation))
    }

    /// Checks that replica `last` has stopped, and that its error reports that the other replicas
    /// have lost entries.
    fn check_cause(&self, last: u64) -> Result<(), Violation> {
        let host = &self.hosts[&last];
        let names_it = host.last_error.contains("have lost committed entries");
        self.ensure(
            host.running.is_none() && names_it,
            "last copy stops",
            || {
                let words = &host.last_error;
                format!(
                    "the other replicas lost entries that {last} has, but the last error of \
                     {last} is {words:?}"
                )
            },
        )
    }

    fn check_kept(&self, last: u64, kept: &LogImage) -> Result<(), Violation> {
        let now = self.hosts[&last].durable.look().clone();
        self.ensure(now.continues(kept), "last copy preserved", || {
            format!("{last} had all data ({kept}), but now has {now}")
        })
    }
}
