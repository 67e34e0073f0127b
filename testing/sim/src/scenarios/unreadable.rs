//! Scenario: a leader cannot read old data while the cluster needs it for a majority. It must keep
//! running until the other members have returned, and must then be repaired.

use littleraft::internal::FatalCause;
use littleraft::membership::ReplicaId;
use littleraft_testing::internal::disk::SNAPSHOTS_DIR;

use crate::clock::{MILLI, SECOND};
use crate::driver::run_for;
use crate::fault::{DataLoss, Fault};
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The deadline for the repair.
const REPAIR_NANOS: u64 = 120 * SECOND;

pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let is_allowed = world.faults.allows(Fault::Rot) && world.faults.allows(Fault::Kill);
    let Some(id) = world.leader().filter(|_| is_allowed && !world.may_lose_contact()) else {
        return Ok(());
    };
    let members = world.checks.members().clone();
    if !world.can_tolerate_loss(id) || !world.has_current_member_file(id) {
        return Ok(());
    }
    let others = members.voters().filter(|voter| *voter != ReplicaId(id));
    let minority = (members.voters().count() - 1) / 2;
    let down: Vec<_> = others.take(minority).map(|voter| voter.0).collect();
    let is_needed = !members.has_quorum(|voter| voter.0 != id && !down.contains(&voter.0));
    for &other in &down {
        world.inject_lasting_fault(other, Fault::Kill);
    }
    // The leader detects the failures with its pings, which it sends once per second.
    run_for(world, 3 * SECOND)?;

    world.log_event(format!("{id} cannot read a snapshot while {down:?} are down"));
    world.checks.record_loss(id);
    world.faults.data_loss = Some(DataLoss::Undetected(id, SNAPSHOTS_DIR.into()));
    let corruption = FatalCause::CorruptState(SNAPSHOTS_DIR.into()).into();
    world.inject(id, |injector| injector.unreadable(corruption));
    run_for(world, 2 * SECOND)?;
    let has_stopped = world.hosts[&id].running.is_none();
    world.ensure(!(is_needed && has_stopped), "postponed repair", || {
        format!("{id} stopped for a repair although the others are not a majority")
    })?;

    for other in down {
        world.start(other);
    }
    let deadline = world.now + REPAIR_NANOS;
    while world.faults.data_loss.is_some() {
        world.ensure(world.now < deadline, "liveness", || {
            format!("{id} is not repaired although the others are a majority")
        })?;
        run_for(world, 100 * MILLI)?;
    }
    world.reach("unreadable old data led to a repair");
    Ok(())
}
