//! Checks that a fault-free cluster accepts all commands and fires timers, and that cluster time
//! advances steadily when wall clocks jump.

use std::time::{Duration, UNIX_EPOCH};

use super::settle::settle;
use crate::clock::{HOUR, MILLI, SECOND};
use crate::driver::run_for;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The number of commands submitted to the settled cluster.
const COMMANDS: u64 = 20;
/// How long a timer may wait after an outage.
const TIMER_HOLD_MAX: u64 = 60 * SECOND;

/// Submits commands to the members of a settled cluster. All must be applied, because no fault
/// is active.
pub(super) fn serve_all(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let is_full = |id: &u64| !world.hosts[id].setup.is_witness;
    let members: Vec<u64> = world.members().into_iter().filter(is_full).collect();
    if members.is_empty() {
        return Ok(());
    }
    let before = world.clients.counts;
    let data_loss = world.faults.data_loss.clone();
    for _ in 0..COMMANDS {
        let id = world.random.pick(&members);
        world.request_command(id);
        let after = world.random.below(5 * MILLI);
        run_for(world, after)?;
    }
    run_for(world, 2 * SECOND)?;
    if world.faults.data_loss != data_loss {
        // The commands have revealed latent corruption, so a fault was still active.
        settle(world)?;
        return serve_all(world);
    }
    let now = world.clients.counts;
    let applied = now.applied - before.applied;
    // Tolerate some `Busy` errors, because a few concurrent commands can reach a low limit on
    // uncommitted bytes. `check_errors` verifies that the limit is actually low in this run.
    let busy = (now.busy - before.busy).min(COMMANDS / 4);
    if applied + busy < COMMANDS {
        let rejected = now.not_applied - before.not_applied;
        let unknown = now.unknown - before.unknown;
        let text = format!(
            "a fault-free cluster applied {applied} of {COMMANDS} commands ({rejected} \
             rejected, {unknown} unknown)"
        );
        world.violate("service", text);
    }
    world.check()
}

/// Checks that the timer of the leader's state machine fires.
pub(super) fn check_timer(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let deadline = world.now + TIMER_HOLD_MAX;
    while is_timer_overdue(world) {
        world.ensure(world.now < deadline, "timers", || {
            "a timer is more than a minute overdue in a fault-free cluster".into()
        })?;
        run_for(world, SECOND)?;
    }
    Ok(())
}

fn is_timer_overdue(world: &mut World<'_, impl Simulated>) -> bool {
    let Some(leader) = world.leader() else {
        return false;
    };
    let time = world.cluster_time(leader);
    let limit = UNIX_EPOCH + Duration::from_nanos(time.saturating_sub(SECOND));
    let machine = world.member(leader).machine();
    let deadline = machine.and_then(|machine| machine.lock().next_deadline());
    // `on_timer` may leave the deadline in the past, in which case it is called repeatedly.
    let has_fired = world.now < world.ledger.lock().timer_fired_at + SECOND;
    !has_fired && deadline.is_some_and(|deadline| deadline < limit)
}

/// Makes all wall clocks jump, and then transfers leadership. Entry timestamps must follow the
/// new wall-clock time gradually instead of jumping.
pub(super) fn check_clock_jumps(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let Some(leader) = world.leader().filter(|_| world.faults.allows(Fault::WallClock)) else {
        return Ok(());
    };
    let started_at = world.now;
    world.request_command(leader);
    run_for(world, 100 * MILLI)?;
    let earlier = world.checks.newest_time();
    for host in world.hosts.values_mut() {
        host.wall_offset = world.random.below(2 * HOUR);
    }
    world.transfer_leadership(leader);
    run_for(world, SECOND)?;
    for id in world.members() {
        world.request_command(id);
    }
    run_for(world, SECOND)?;
    let elapsed = world.now - started_at;
    let advanced = world.checks.newest_time().saturating_sub(earlier);
    if advanced > elapsed * 5 / 4 + SECOND {
        let seconds = advanced / SECOND;
        let text = format!("entry timestamps advanced by {seconds} s after the wall clocks jumped");
        world.violate("times", text);
    }
    world.check()
}
