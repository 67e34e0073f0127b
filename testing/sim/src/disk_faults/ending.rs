//! The end of a run. If a quorum of disks has survived, all members must be repaired and must have
//! every acknowledged write. Otherwise, the surviving disks must still have their data.

use std::sync::Arc;

use littleraft_testing::internal::disk::LOG_DIR;
use littleraft_wal::{OfflineWal, Options};

use super::divergence::end_undetected_divergence;
use super::volume::{return_volumes, stop_host, wipe_host};
use crate::clock::{MILLI, SECOND};
use crate::driver::run_for;
use crate::host::group::complete_log;
use crate::report::Violation;
use crate::scenarios::commits::check_commits;
use crate::scenarios::settle::check_final_state;
use crate::state_machine::Simulated;
use crate::world::World;

/// The time within which all members must be repaired.
const REPAIR_NANOS: u64 = 120 * SECOND;
/// The time for which a cluster without a quorum of disks is observed.
const OBSERVED_NANOS: u64 = 5 * SECOND;

pub(super) fn check_outcome(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    return_volumes(world);
    end_undetected_divergence(world);
    // Restart the members whose corruption has not been detected yet.
    for id in world.running().collect::<Vec<_>>() {
        if world.volume(id).is_corrupt {
            stop_host(world, id);
        }
    }
    world.faults.are_active = false;
    world.end_all_faults();
    run_for(world, 3 * SECOND)?;
    if await_repairs(world)? {
        world.reach("all members repaired");
        check_commits(world, &world.members(), "all members were repaired")?;
        check_final_state(world)?;
    } else {
        world.reach("quorum of disks lost");
        world.clients.check(u64::MAX);
    }
    for id in world.host_ids() {
        check_stored_copy(world, id);
    }
    world.check()
}

/// Runs until all members are repaired. Returns `false` if too few disks have survived.
pub(super) fn await_repairs(world: &mut World<'_, impl Simulated>) -> Result<bool, Violation> {
    let started_at = world.now;
    while world.members().is_empty() || unrepaired_member(world).is_some() {
        if world.has_quorum_of_disks(None) {
            world.ensure(world.now < started_at + REPAIR_NANOS, "repair", || {
                let id = unrepaired_member(world);
                let error = id.map(|id| &world.hosts[&id].last_error);
                format!("a quorum of disks is intact, but {id:?} is not repaired: {error:?}")
            })?;
            wipe_stuck_hosts(world);
        } else if world.now > started_at + OBSERVED_NANOS {
            return Ok(false);
        }
        run_for(world, 200 * MILLI)?;
    }
    Ok(true)
}

/// Wipes the hosts that have the data of another cluster or cannot repair themselves.
fn wipe_stuck_hosts(world: &mut World<'_, impl Simulated>) {
    for id in world.host_ids() {
        let host = &world.hosts[&id];
        let members = world.checks.members();
        // A state from before a recovery names the former cluster.
        let joiner = host.process.as_ref().filter(|_| host.is_joining());
        let state = joiner.and_then(|process| process.cluster_of_state);
        let has_former_state = state.is_some_and(|cluster| cluster != world.cluster);
        // A replaced directory keeps running if all voters that could notify it were replaced too.
        let is_forgotten = host.running.as_ref().is_some_and(|running| {
            let mut voters = running.membership().voting_ids();
            !members.contains(running.raft().config().id)
                && world.checks.has_removed(running.raft().config().id)
                && !voters.any(|voter| members.contains(voter))
        });
        if has_former_state && world.volume(id).is_foreign {
            world.reach("foreign state without a log kept");
        }
        // A corrupt directory that has never run takes its cluster from the host's member file.
        let was_foreign = world
            .disks()
            .last_clusters
            .get(&id)
            .copied()
            .is_some_and(|cluster| cluster != world.cluster);
        let volume = world.volume(id);
        volume.needs_operator |= was_foreign && volume.is_corrupt && volume.cluster.is_none();
        if volume.is_foreign || volume.needs_operator || has_former_state || is_forgotten {
            world.log_event(format!("the operator wipes {id}"));
            stop_host(world, id);
            wipe_host(world, id);
            // A sole initial member would bootstrap again.
            world.make_idle(id);
            world.restart_later(id);
        }
    }
}

/// Returns a member that is not running as a voter on its only data directory.
pub(super) fn unrepaired_member(world: &World<'_, impl Simulated>) -> Option<u64> {
    let members = world.checks.members();
    let unrepaired = members.members.iter().find(|member| {
        let id = member.id.0;
        let is_running =
            world.serves_clients(id) && member.directories().eq(world.hosts[&id].member_id());
        !is_running || members.is_joint() || !members.is_voter(member.id)
    });
    unrepaired.map(|member| member.id.0)
}

/// Checks the files on a host's volume, whether or not its replica is running.
fn check_stored_copy(world: &mut World<'_, impl Simulated>, id: u64) {
    let disk = Arc::new(world.hosts[&id].disk.copy());
    complete_log(&disk);
    let stored = OfflineWal::read(disk, LOG_DIR.as_ref(), Options::default());
    let stored = stored.ok().flatten();
    let directory_id = stored.as_ref().map(|log| log.identity().directory_id);
    world.check_volume(id, directory_id, stored.map_or(0, |log| log.restored().last));
    if world.hosts[&id].last_error.contains("this host was a member") {
        world.reach("bootstrap blocked by a member file");
    }
}
