//! The sole initial member of a grown cluster loses its host during a partition, and bootstraps a
//! duplicate of it. The duplicate must stop, and must never stop a member of the original.

use super::volume::{stop_host, wipe_host};
use crate::clock::SECOND;
use crate::driver::{run_for, run_until};
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

pub(super) fn run_duplicate_episode(
    world: &mut World<'_, impl Simulated>,
) -> Result<(), Violation> {
    stop_host(world, 1);
    wipe_host(world, 1);
    world.inject_lasting_fault(1, Fault::Isolated);
    world.drop_partitioned_messages();
    world.start(1);
    let is_formed = run_until(world, |world| world.claims_leadership(1))?;
    world.network.cut.clear();
    run_for(world, 5 * SECOND)?;
    // The settings of a restored cluster include its backup, so they never match.
    if is_formed && world.leader().is_some() && !world.bootstrap.is_restored() {
        world.ensure(world.hosts[&1].running.is_none(), "duplicates stop", || {
            "a duplicate cluster is still running beside the original".into()
        })?;
    }
    Ok(())
}
