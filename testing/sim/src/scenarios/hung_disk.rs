//! Scenario: one replica's disk hangs indefinitely. While the disk hangs, the other replicas must
//! continue to make progress. The operator then cuts the power of that host.

use super::commits::commit_without;
use crate::clock::MILLI;
use crate::driver::step;
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// Makes one replica's disk hang, provided that the cluster has settled and can tolerate the
/// loss of that replica.
pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let members = world.members();
    let mut candidates = members.clone();
    candidates.retain(|id| world.can_tolerate_loss(*id));
    // Target the leader in half of the runs.
    if world.random.chance_permille(500) {
        candidates.retain(|id| world.claims_leadership(*id));
    }
    if !world.faults.allows(Fault::HungDisk) || candidates.is_empty() {
        return Ok(());
    }
    let id = world.random.pick(&candidates);
    world.log_event(format!("the disk of {id} hangs indefinitely"));
    world.stall(id).disk_hangs = true;
    // A leader may detect the hung disk before any command arrives.
    let until = world.now + world.random.below(400 * MILLI);
    while world.now < until {
        step(world)?;
    }
    let others: Vec<u64> = members.into_iter().filter(|other| *other != id).collect();
    commit_without(world, id, &others)?;
    world.reach("progress despite a permanently hung disk");
    world.cut_power(id);
    Ok(())
}
