//! Builds the cluster before the disk faults begin.

use littleraft::membership::ReplicaId;

use super::bootstrap::disturb_bootstrap;
use super::ending::unrepaired_member;
use super::faults::keep_former_volumes;
use super::volume::{stop_host, unmount, wipe_host};
use crate::clock::{MILLI, SECOND};
use crate::driver::{run_for, run_until};
use crate::events::SimEvent;
use crate::injection::quorum_loss::{recover_from, survivor};
use crate::report::Violation;
use crate::settings::setup::Mode;
use crate::state_machine::Simulated;
use crate::volumes::layout::{Layout, Origin};
use crate::world::World;

/// The time within which a fault-free cluster must have all its members.
const BUILD_NANOS: u64 = 60 * SECOND;

/// Starts the cluster, and runs until all members are voters. Returns `false` if the cluster
/// has already lost its quorum of disks.
pub(super) fn build_cluster(world: &mut World<'_, impl Simulated>) -> Result<bool, Violation> {
    let Layout { origin, is_disturbed, size, has_mount_points, .. } = world.disks().layout;
    for host in world.hosts.values() {
        host.disk.set_mounted(has_mount_points);
    }
    world.start_all();
    if world.bootstrap.is_restored() {
        keep_former_volumes(world);
    }
    if is_disturbed && world.hosts.len() > 1 && !disturb_bootstrap(world)? {
        return Ok(false);
    }
    await_voters(world, world.hosts.len())?;
    if origin == Origin::Grown {
        world.reach("cluster grown from one member");
        for id in 2..=size {
            let is_witness = id == size && id > 2 && world.settings.witnesses.is_some();
            world.add_replica(id, is_witness);
            if world.random.chance_permille(500) {
                let setup = &mut world.host(id).setup;
                setup.mode = Mode::Join;
                setup.join_at = (1..id).collect();
            }
            world.hosts[&id].disk.set_mounted(has_mount_points);
            add_member(world, id)?;
        }
    } else if origin == Origin::Recovered && size > 1 {
        recover_and_grow(world)?;
    }
    if world.hosts.values().any(|host| host.setup.is_witness) {
        world.reach("cluster with a witness");
    }
    // Leave time for the member files to be written.
    run_for(world, SECOND)?;
    world.disks().is_built = true;
    Ok(true)
}

fn recover_and_grow(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    // Only the leader is certain to have every acknowledged write.
    let has_survivor = |world: &World<'_, _>| survivor(world).is_some();
    run_until(world, has_survivor)?;
    let Some(survivor) = survivor(world) else {
        return Ok(());
    };
    let mut others = world.host_ids();
    others.retain(|id| *id != survivor);
    for id in &others {
        stop_host(world, *id);
        world.volume(*id).is_foreign = true;
        unmount(world, *id);
        wipe_host(world, *id);
    }
    recover_from(world, survivor);
    await_voters(world, 1)?;
    for id in others {
        add_member(world, id)?;
    }
    world.reach("cluster recovered and grown again");
    Ok(())
}

/// Adds a member, and then starts it, as an operator would. A joining one may add itself.
fn add_member(world: &mut World<'_, impl Simulated>, id: u64) -> Result<(), Violation> {
    let voters = world.checks.members().voters().count();
    let end = world.now + BUILD_NANOS;
    if world.hosts[&id].setup.mode == Mode::Join && world.random.chance_permille(700) {
        world.start(id);
        return await_voters(world, voters + 1);
    }
    while world.checks.members().member(ReplicaId(id)).is_none() && world.now < end {
        if let Some(leader) = world.leader().filter(|_| world.operator.changes.is_empty()) {
            world.propose_change(leader, vec![world.addition_of(id)], None);
        }
        run_for(world, 20 * MILLI)?;
    }
    run_for(world, SECOND / 2)?;
    world.enqueue(MILLI, SimEvent::Start(id));
    await_voters(world, voters + 1)
}

pub(super) fn await_voters(
    world: &mut World<'_, impl Simulated>,
    count: usize,
) -> Result<(), Violation> {
    let end = world.now + BUILD_NANOS;
    while world.members().len() != count || unrepaired_member(world).is_some() {
        world.ensure(world.now < end, "liveness", || {
            format!("a fault-free cluster did not reach {count} voters")
        })?;
        run_for(world, 20 * MILLI)?;
    }
    Ok(())
}
