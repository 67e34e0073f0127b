//! The operator replaces a member that has lost its data and cannot repair itself.

use littleraft::membership::ReplicaId;
use littleraft_core::Change;
use littleraft_testing::internal::disk::SimDisk;

use crate::clock::MILLI;
use crate::events::SimEvent;
use crate::fault::{DataLoss, Fault};
use crate::state_machine::Simulated;
use crate::world::World;

/// Performs the operator's next action.
pub(crate) fn operate(world: &mut World<'_, impl Simulated>) {
    let members = world.members();
    let is_busy = !world.operator.changes.is_empty() || members.is_empty();
    match world.faults.data_loss {
        None | Some(DataLoss::Undetected(..) | DataLoss::Detected(_) | DataLoss::Repairing(_)) => {
            return;
        }
        _ if is_busy => {}
        Some(DataLoss::Lost(id)) if members.contains(&id) => {
            change(world, id, vec![Change::Remove(ReplicaId(id))]);
        }
        Some(DataLoss::Lost(id)) => {
            let host = world.hosts.get_mut(&id).expect("replica should exist");
            host.halt();
            host.is_decommissioned = true;
            let is_witness = host.setup.is_witness;
            // Do not reuse the ID if replicas can move. The new replica would be added at the
            // address that was originally assigned to this ID, and another replica may have
            // moved to that address in the meantime.
            let new = if world.random.chance_permille(500) && !world.faults.allows(Fault::Move) {
                return_under_old_id(world, id)
            } else {
                world.new_replica(is_witness)
            };
            world.faults.data_loss = Some(DataLoss::Replaced(new));
        }
        Some(DataLoss::Replaced(new)) if members.contains(&new) => poll_replacement(world, new),
        Some(DataLoss::Replaced(new)) => change(world, new, vec![world.addition_of(new)]),
    }
    let after = world.random.between(50 * MILLI, 300 * MILLI);
    world.enqueue(after, SimEvent::Operate);
}

fn poll_replacement(world: &mut World<'_, impl Simulated>, new: u64) {
    let member = world.checks.members().member(ReplicaId(new));
    if member.is_some_and(|member| world.hosts[&new].member_id() == Some(member.member_id())) {
        world.reach("lost replica replaced");
        world.faults.data_loss = None;
    }
}

/// Starts a new replica that reuses the ID of a removed replica, as a server that derives its
/// ID from its address would.
fn return_under_old_id(world: &mut World<'_, impl Simulated>, id: u64) -> u64 {
    world.reach("replica ID reused");
    world.replace_disk(id, SimDisk::default());
    world.lose_directory(id);
    world.make_idle(id);
    world.start(id);
    id
}

/// Requests this change through any member except `except`.
fn change(world: &mut World<'_, impl Simulated>, except: u64, changes: Vec<Change>) {
    if let Some(by) = world.other_member(except) {
        world.propose_change(by, changes, None);
    }
}
