//! Scenario: a new replica must become a voter while one member has failed.

use littleraft_core::ReplicaId;

use super::settle::leader_of_full_voters;
use crate::clock::{MILLI, SECOND};
use crate::driver::run_for;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The deadline for a new replica to become a voter.
const JOIN_NANOS: u64 = 30 * SECOND;

/// Checks that a new replica becomes a voter while one member has failed.
pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let leader = leader_of_full_voters(world)?;
    let Some(leader) = leader.filter(|_| world.faults.allows(Fault::Join)) else {
        return Ok(());
    };
    let members = world.shuffle(world.members());
    let failed = members[0];
    let contact = members[1];
    let kind = world.random.pick(&[Fault::Kill, Fault::Pause, Fault::HungDisk, Fault::Isolated]);
    world.log_event(format!("{kind:?} at {failed} while {leader} is leader"));
    let id = world.new_joiner(contact);
    world.operator.joins.clear();
    world.inject_lasting_fault(failed, kind);
    let deadline = world.now + JOIN_NANOS;
    while !world.checks.members().is_voter(ReplicaId(id)) {
        world.ensure(world.now < deadline, "liveness", || {
            let reason = &world.hosts[&id].last_error;
            format!("a majority is healthy, but {id} has not become a voter: {reason}")
        })?;
        run_for(world, 20 * MILLI)?;
    }
    world.reach("replica joined beside a fault");
    Ok(())
}
