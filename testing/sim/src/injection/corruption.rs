//! Corrupts or deletes the files of one replica.

use littleraft_testing::internal::disk::{LOG_DIR, MANIFEST, SNAPSHOTS_DIR, STATE_DIR};

use crate::corruption::{Corruption, replica_files};
use crate::fault::DataLoss;
use crate::state_machine::Simulated;
use crate::world::World;
use crate::world::cluster::tolerates_loss_of;

/// Corrupts a file immediately after a checkpoint. If more data were written between the
/// checkpoint and the corruption, corruption of that data could be indistinguishable from a
/// torn write.
pub(super) fn corrupt(world: &mut World<'_, impl Simulated>, id: u64) {
    let repairing = world.running().find(|id| world.may_lose_again(*id));
    if let Some(id) = repairing {
        return corrupt_again(world, id);
    }
    if world.random.chance_permille(300) {
        return lose_state(world, id);
    }
    // A repair finds its peers through the member file, which a full disk may have delayed.
    let lacks_peers =
        world.hosts[&id].setup.is_self_healing && world.recorded_members(id).is_none();
    if !world.can_tolerate_loss(id) || lacks_peers {
        return;
    }
    let host = world.hosts.get_mut(&id).expect("replica should exist");
    let running = host.running.as_mut().expect("replica should be running");
    if running.checkpoint().is_err() {
        return;
    }
    let path = world.random.pick(&replica_files(&host.disk));
    let corruption = if path.starts_with(LOG_DIR) {
        world.random.pick(&Corruption::ALL)
    } else {
        Corruption::Bit
    };
    if let Some(at) = corruption.inject(&host.disk, &path, &mut world.random) {
        world.reach(corruption.name());
        let file = path.display();
        world.log_event(format!("{corruption:?} at byte {at} of {file} of {id}"));
        world.checks.record_loss(id);
        world.faults.data_loss = Some(DataLoss::Undetected(id, path));
        if world.random.chance_permille(500) {
            restart_corrupted(world);
        }
    }
}

/// Corrupts the new data directory of a member that is being repaired.
fn corrupt_again(world: &mut World<'_, impl Simulated>, id: u64) {
    world.reach("disk corrupted during repair");
    world.kill(id);
    world.hosts[&id].disk.delete(MANIFEST.as_ref());
    world.checks.record_loss(id);
    world.faults.data_loss = Some(DataLoss::Undetected(id, MANIFEST.into()));
}

/// Deletes the snapshots and the state machine's files.
fn lose_state(world: &mut World<'_, impl Simulated>, id: u64) {
    let setup = &world.hosts[&id].setup;
    let members = world.members();
    let is_full = members.contains(&id) && !setup.is_witness;
    let is_tolerable = is_full && tolerates_loss_of(world.checks.members(), id, &members);
    let is_quiet = world.faults.data_loss.is_none() && world.operator.is_quiet(world.now);
    // The member finds its peers through the member file, which must be up to date.
    let knows_peers = world.has_current_member_file(id);
    if !is_tolerable || !is_quiet || !knows_peers || !world.has_other_full_copy(id) {
        return;
    }
    world.log_event(format!("{id} loses its state"));
    world.kill(id);
    world.hosts[&id].disk.detach(&[SNAPSHOTS_DIR, STATE_DIR]);
    world.checks.record_loss(id);
    world.faults.data_loss = Some(DataLoss::Undetected(id, SNAPSHOTS_DIR.into()));
}

/// Restarts a replica that has a corrupted file. Either the replica must detect the corruption,
/// or the corruption must not have affected any of its data.
pub(crate) fn restart_corrupted(world: &mut World<'_, impl Simulated>) {
    if let Some(DataLoss::Undetected(id, _)) = world.faults.data_loss {
        world.host(id).halt();
        world.hosts[&id].disk.restart_process();
        world.start(id);
    }
}
