//! Checks that requests survive leader failover: all commands submitted to the surviving members
//! are applied.

use std::time::Duration;

use crate::clock::MILLI;
use crate::driver::run_for;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The number of commands that are submitted before the leader fails. The same number is submitted
/// afterward.
const COMMANDS: u64 = 4;
/// The timeout of each command. Slow disks and split votes may require several elections.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Makes the leader of a settled cluster fail while the other members have pending commands. A
/// command may have an unknown outcome only if its replica installed a snapshot.
pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let can_tolerate_loss = |leader: &u64| world.checks.can_make_progress(|other| other != *leader);
    let Some(leader) = world.leader().filter(can_tolerate_loss) else {
        return Ok(());
    };
    let kinds = world.faults.allowed_among(&[Fault::Pause, Fault::Kill, Fault::Isolated]);
    let mut remaining = world.members();
    remaining.retain(|id| *id != leader && !world.hosts[id].setup.is_witness);
    if kinds.is_empty() || remaining.is_empty() {
        return Ok(());
    }
    let before = world.clients.counts;
    let kind = world.random.pick(&kinds);
    submit_commands(world, &remaining)?;
    world.log_event(format!("{kind:?} at the leader {leader}"));
    world.inject_lasting_fault(leader, kind);
    submit_commands(world, &remaining)?;
    while !world.clients.pending.is_empty() {
        run_for(world, 10 * MILLI)?;
    }
    let after = world.clients.counts;
    // The new leader receives all commands at once, which may exceed a low limit.
    let has_low_limit = world.environment.has_low_uncommitted_limit();
    let over_limit = if has_low_limit { after.busy - before.busy } else { 0 };
    let lost = 2 * COMMANDS
        - over_limit
        - (after.applied - before.applied)
        - (after.unknown_after_snapshot - before.unknown_after_snapshot);
    if lost > 0 {
        let text = format!("{lost} commands failed because of the failure of leader {leader}");
        world.violate("requests survive failover", text);
    }
    world.reach("failover without failed requests");
    world.end_faults(leader);
    world.start(leader);
    world.check()
}

fn submit_commands(
    world: &mut World<'_, impl Simulated>,
    remaining: &[u64],
) -> Result<(), Violation> {
    for _ in 0..COMMANDS {
        let id = world.random.pick(remaining);
        if let Some(submission) = world.submission(id) {
            world.submit_command(submission.with_timeout(TIMEOUT));
        }
        let after = world.random.below(2 * MILLI);
        run_for(world, after)?;
    }
    Ok(())
}
