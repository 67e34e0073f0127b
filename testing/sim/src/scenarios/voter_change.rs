//! Scenario: one voter fails, and the operator then removes any voter. No further fault follows, so
//! the cluster must keep committing, whether it accepts or rejects the removal.

use littleraft::membership::ReplicaId;
use littleraft_core::Change;

use super::commits::commit_without;
use super::settle::leader_of_full_voters;
use crate::clock::SECOND;
use crate::driver::{run_for, run_until};
use crate::fault::Fault;
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let leader = leader_of_full_voters(world)?;
    let Some(leader) = leader.filter(|_| world.faults.allows(Fault::Members)) else {
        return Ok(());
    };
    let mut members = world.members();
    let followers: Vec<_> = members.iter().copied().filter(|id| *id != leader).collect();
    let failed = world.random.pick(&followers);
    let removed = world.random.pick(&members);
    let kind = world.random.pick(&[
        Fault::Kill,
        Fault::Pause,
        Fault::HungDisk,
        Fault::FullDisk,
        Fault::Isolated,
    ]);
    world.log_event(format!("{kind:?} at {failed}, before {removed} is removed"));
    match kind {
        Fault::FullDisk if fill_disk(world, failed, leader)? => {}
        Fault::FullDisk => return Ok(()),
        _ => world.inject_lasting_fault(failed, kind),
    }
    let delay = world.random.pick(&[0, 0, SECOND]);
    run_for(world, delay)?;

    let last = world.hosts[&leader].durable.log().last();
    world.propose_change(leader, vec![Change::Remove(ReplicaId(removed))], None);
    run_until(world, |world| world.operator.changes.is_empty())?;
    let is_removed = world.checks.members().member(ReplicaId(removed)).is_none();
    if removed == failed {
        world.ensure(is_removed, "liveness", || {
            format!("the failed member {failed} was not removed")
        })?;
        world.reach("failed member removed");
    } else if !is_removed {
        world.reach("removal rejected beside a fault");
    }
    // Free the disk if compaction has made room for new entries, because running out of space
    // again would be a second fault.
    if kind == Fault::FullDisk && world.hosts[&failed].durable.log().last() > last {
        world.hosts[&failed].disk.set_free_space(None);
    }
    members.retain(|id| ![failed, removed].contains(id));
    commit_without(world, failed, &members)
}

/// Submits commands until the replica has used up its preallocated space, and returns whether
/// it has. Compaction may free space as fast as the commands use it.
fn fill_disk(
    world: &mut World<'_, impl Simulated>,
    id: u64,
    leader: u64,
) -> Result<bool, Violation> {
    world.hosts[&id].disk.set_free_space(Some(0));
    let blocked_writes =
        |world: &World<'_, _>| world.reached.get("write blocked by a full disk").copied();
    let before = blocked_writes(world);
    for _ in 0..300 {
        world.request_command(leader);
        run_until(world, |world| world.clients.pending.is_empty())?;
        if blocked_writes(world) != before {
            return Ok(true);
        }
    }
    Ok(false)
}
