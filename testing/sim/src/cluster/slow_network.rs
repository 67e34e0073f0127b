//! Scenario: the links of a settled cluster become slow, which must cost only latency.

use std::fmt::Debug;
use std::time::Duration;

use littleraft::raw::RawStateMachine;

use super::fault::Fault;
use super::links::{Limits, Links, MTU};
use super::world::World;
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn run_on_slow_links(&mut self) -> Result<(), Violation> {
        if !self.faults.allows(Fault::SlowLinks) {
            return Ok(());
        }
        let can_fail_over = self.leader_of_full_voters()?.is_some();
        let mut members = self.members();
        members.retain(|id| !self.hosts[id].setup.is_witness);
        let limits = self.slow_down_links();
        // The timeouts adapt, which may take several elections.
        self.commit_in_time(&members, limits, 0)?;
        self.pass(3 * self.timeout_for(limits))?;
        self.commit_in_time(&members, limits, 0)?;

        let Some(leader) = self.leader() else {
            return Ok(());
        };
        if can_fail_over && self.random.chance(600) {
            members.retain(|id| *id != leader);
            return self.fail_over_slowly(leader, &members, limits);
        }
        let (elections, bytes) = (
            self.leaders.len(),
            self.random.pick(&[1 << 10, 32 << 10, 256 << 10]),
        );
        self.commit_in_time(&members, limits, bytes)?;
        self.reach("large command committed on slow links");
        // A queue that fills at once looks like a failure if it exceeds the timeout.
        let may_time_out = limits.queue > 10 * MILLI;
        let is_preferred = self
            .checks
            .members()
            .members
            .iter()
            .all(|it| it.priority == 0);
        let is_stable = self.leaders.len() == elections || may_time_out || !is_preferred;
        self.ensure(is_stable, "leader stability", || {
            format!("a command of {bytes} bytes caused an election")
        })
    }

    pub(super) fn slow_down_links(&mut self) -> Limits {
        let limits = self
            .network
            .links
            .insert(Links::generate(&mut self.random))
            .limits;
        self.log_event(format!("the links slow down: {limits:?}"));
        self.reach(Fault::SlowLinks.name());
        limits
    }

    fn fail_over_slowly(
        &mut self,
        leader: u64,
        remaining: &[u64],
        limits: Limits,
    ) -> Result<(), Violation> {
        let fault = self.random.pick(&[
            Some(Fault::Kill),
            Some(Fault::Isolated),
            Some(Fault::OneWay),
            None,
        ]);
        self.log_event(format!("the leader {leader} fails: {fault:?}"));
        match fault {
            Some(fault) => self.break_down(leader, fault),
            None => {
                self.network
                    .links
                    .as_mut()
                    .expect("links should be slow")
                    .blackhole = Some(leader);
                self.reach("leader can send only small messages");
            }
        }
        self.commit_in_time(remaining, limits, 2 * MTU)?;
        self.reach("failover on slow links");
        Ok(())
    }

    /// Returns the highest election timeout that the links justify.
    fn timeout_for(&self, limits: Limits) -> u64 {
        self.election_nanos()
            .max(4 * (2 * limits.latency + limits.queue))
    }

    /// Checks that a command of this size is applied within a time that depends on the links.
    fn commit_in_time(
        &mut self,
        members: &[u64],
        limits: Limits,
        bytes: usize,
    ) -> Result<(), Violation> {
        let limit = 30 * self.timeout_for(limits) + 10 * limits.transfer_time(bytes) + SECOND;
        let (before, until) = (self.clients.counts.applied, self.now + limit);
        self.clients.padding = bytes;
        while self.clients.counts.applied == before {
            self.ensure(self.now < until, "liveness on slow links", || {
                format!(
                    "a command of {bytes} bytes was not applied in {} ms",
                    limit / MILLI
                )
            })?;
            let id = self.random.pick(members);
            if let Some(call) = self.call(id).filter(|_| self.clients.open.is_empty()) {
                self.give_command(call.with_timeout(Duration::from_nanos(limit)));
            }
            self.pass(20 * MILLI)?;
        }
        Ok(())
    }

    /// Waits until all election timeouts have fallen to their configured values.
    pub(super) fn wait_for_short_timeouts(&mut self) -> Result<(), Violation> {
        let until = self.now + 150 * SECOND;
        while self.effective_timeout() > self.election_nanos() {
            self.ensure(self.now < until, "timeouts recover", || {
                "an election timeout is still raised on a fast network".into()
            })?;
            self.pass(100 * MILLI)?;
        }
        Ok(())
    }

    /// Returns the highest effective election timeout of the running members.
    pub(super) fn effective_timeout(&self) -> u64 {
        let members = self.checks.members().members.iter();
        let running = members.filter_map(|it| self.hosts.get(&it.id.0)?.running.as_ref());
        let timeouts = running.map(|it| it.raft().election_timeout().as_nanos() as u64);
        timeouts.fold(self.election_nanos(), u64::max)
    }
}
