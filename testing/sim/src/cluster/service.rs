//! Checks that a fault-free cluster accepts all commands and fires timers, and that cluster time
//! advances steadily when wall clocks jump.

use std::fmt::Debug;
use std::time::{Duration, UNIX_EPOCH};

use littleraft::raw::RawStateMachine;

use super::fault::Fault;
use super::world::World;
use crate::clock::{HOUR, MILLI, SECOND};
use crate::report::Violation;

/// The number of commands submitted to the settled cluster.
const COMMANDS: u64 = 20;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Submits commands to the members of a settled cluster. All must be applied, because no fault
    /// is active.
    pub(super) fn serve_all(&mut self) -> Result<(), Violation> {
        let is_full = |id: &u64| !self.hosts[id].setup.is_witness;
        let members: Vec<u64> = self.members().into_iter().filter(is_full).collect();
        if members.is_empty() {
            return Ok(());
        }
        let (before, data_loss) = (self.clients.counts, self.faults.data_loss.clone());
        for _ in 0..COMMANDS {
            let id = self.random.pick(&members);
            self.request_command(id);
            let after = self.random.below(5 * MILLI);
            self.pass(after)?;
        }
        self.pass(2 * SECOND)?;
        if self.faults.data_loss != data_loss {
            // The commands have revealed latent corruption, so a fault was still active.
            self.settle()?;
            return self.serve_all();
        }
        let now = self.clients.counts;
        let applied = now.applied - before.applied;
        // Tolerate some `Busy` errors, because a few concurrent commands can reach a low limit on
        // uncommitted bytes. `check_errors` verifies that the limit is actually low in this run.
        let busy = (now.busy - before.busy).min(COMMANDS / 4);
        if applied + busy < COMMANDS {
            let refused = now.not_applied - before.not_applied;
            let unknown = now.unknown - before.unknown;
            let text = format!(
                "a fault-free cluster applied {applied} of {COMMANDS} commands ({refused} \
                 rejected, {unknown} unknown)"
            );
            self.violate("service", text);
        }
        self.check()
    }

    /// Checks that the timer of the leader's state machine is not overdue.
    pub(super) fn check_timer(&mut self) -> Result<(), Violation> {
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let time = self.cluster_time(leader);
        let limit = UNIX_EPOCH + Duration::from_nanos(time.saturating_sub(SECOND));
        let machine = self.member(leader).machine();
        let deadline = machine.and_then(|machine| machine.lock().next_deadline());
        // `on_timer` may leave the deadline in the past, in which case it is called repeatedly.
        let has_fired = self.now < self.ledger.open().timer_fired_at + SECOND;
        let is_on_time = has_fired || deadline.is_none_or(|deadline| deadline >= limit);
        self.ensure(is_on_time, "timers", || {
            "a timer is more than a second overdue in a fault-free cluster".into()
        })
    }

    /// Makes all wall clocks jump, and then transfers leadership. Entry timestamps must follow the
    /// new wall-clock time gradually instead of jumping.
    pub(super) fn check_clock_jumps(&mut self) -> Result<(), Violation> {
        let Some(leader) = self
            .leader()
            .filter(|_| self.faults.allows(Fault::WallClock))
        else {
            return Ok(());
        };
        let started_at = self.now;
        self.request_command(leader);
        self.pass(100 * MILLI)?;
        let earlier = self.checks.newest_time();
        for host in self.hosts.values_mut() {
            host.wall_offset = self.random.below(2 * HOUR);
        }
        self.transfer_leadership(leader);
        self.pass(SECOND)?;
        for id in self.members() {
            self.request_command(id);
        }
        self.pass(SECOND)?;
        let passed = self.now - started_at;
        let gone = self.checks.newest_time().saturating_sub(earlier);
        if gone > passed * 5 / 4 + SECOND {
            let seconds = gone / SECOND;
            let text =
                format!("entry timestamps advanced by {seconds} s after the wall clocks jumped");
            self.violate("times", text);
        }
        self.check()
    }
}
