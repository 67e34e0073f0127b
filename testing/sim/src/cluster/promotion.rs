//! Scenario: a distant learner or replacement must become a voter while writes continue, although
//! it never has the leader's entire log (thesis §4.2.1).

use std::fmt::Debug;

use littleraft::config::Config;
use littleraft::raw::RawStateMachine;

use super::degradation::Degradation;
use super::fault::Fault;
use super::lost_data::QUIET_NANOS;
use super::world::World;
use crate::report::Violation;

/// The deadline for the promotion, in election timeouts.
const PROMOTION_TIMEOUTS: u64 = 100;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn promote_during_writes(&mut self) -> Result<(), Violation> {
        if self.faults.data_loss.is_some() || !self.faults.allows(Fault::Join) {
            return Ok(());
        }
        self.restart_with_high_limits()?;
        let Some(contact) = self.leader() else {
            return Ok(());
        };
        let lost = self
            .other_member(contact)
            .filter(|id| self.is_replaceable(*id));
        let (id, coverage_point) = match lost.filter(|_| self.random.chance(600)) {
            Some(id) => {
                self.wipe_volume(id);
                (id, "distant replacement promoted during writes")
            }
            None => (
                self.new_joiner(contact),
                "distant learner promoted during writes",
            ),
        };
        // The round trip exceeds the heartbeat interval, and sometimes the configured timeout.
        let election = self.election_nanos();
        let distance = Degradation::Distance(election * self.random.pick(&[3, 4, 6]) / 10);
        self.host(id).degradation = Some(distance);
        self.log_event(format!("{id} joins during writes: {distance:?}"));

        let deadline = self.now + PROMOTION_TIMEOUTS * election;
        while !self.has_vote(id) {
            self.ensure(self.now < deadline, "liveness during writes", || {
                format!("{id} has not become a voter in {PROMOTION_TIMEOUTS} election timeouts")
            })?;
            self.request_command(contact);
            self.pass(election / 20)?;
        }
        self.reach(coverage_point);
        self.commit_again(&[contact], "a distant member was promoted")
    }

    /// Restarts all members, because the low limits of most runs would not let a distant follower
    /// keep up with the writes.
    fn restart_with_high_limits(&mut self) -> Result<(), Violation> {
        self.environment = self.environment.with_high_throughput();
        for id in self.members() {
            let setup = &mut self.host(id).setup;
            setup.config.catch_up_bytes = Config::default().catch_up_bytes;
            setup.chunk_bytes = 64 << 10;
            self.kill(id);
        }
        self.settle()?;
        self.pass(QUIET_NANOS)
    }

    /// Returns whether this is a voter that can lose its volume, and then find its peers again.
    fn is_replaceable(&self, id: u64) -> bool {
        let has_peers = self.has_current_member_file(id);
        self.has_vote(id) && self.can_be_spared(id) && has_peers
    }

    /// Returns whether the promotion of the host's current data directory is complete.
    fn has_vote(&self, id: u64) -> bool {
        let (members, own) = (self.checks.members(), self.hosts[&id].member_id());
        !members.is_joint() && own.is_some_and(|own| members.votes(own))
    }
}
