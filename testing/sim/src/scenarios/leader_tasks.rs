//! Checks that a fault-free cluster completes its background tasks.

use crate::clock::SECOND;
use crate::driver::run_for;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The time that a fault-free cluster has to complete its tasks.
const COMPLETION_NANOS: u64 = 15 * SECOND;

/// Runs the cluster without faults, and then checks that no tasks remain.
pub(super) fn finish_leader_tasks(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    if world.application.leader_tasks.is_none() {
        return Ok(());
    }
    run_for(world, COMPLETION_NANOS)?;
    let leader = world.leader().and_then(|id| world.hosts.get_mut(&id));
    let leader = leader.filter(|host| !host.setup.is_witness);
    let leader = leader.and_then(|host| host.running.as_mut());
    let tasks = leader.and_then(|leader| leader.leader_tasks.as_ref());
    let unfinished = match tasks.and_then(|tasks| tasks.started()) {
        None => Some("no leader is running the background tasks".into()),
        Some(tasks) => tasks.unfinished_work(),
    };
    if let Some(text) = unfinished {
        world.violate("leader tasks", text);
    }
    world.check()
}
