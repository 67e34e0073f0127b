//! Unmounts, wipes and returns volumes.

use std::mem;

use littleraft_testing::internal::disk::SimDisk;

use crate::clock::MILLI;
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::state_machine::Simulated;
use crate::volumes::{DIRECTORIES, Volume};
use crate::world::World;

/// Kills the process or cuts the power, so that the host's files can be changed.
pub(super) fn stop_host(world: &mut World<'_, impl Simulated>, id: u64) {
    world.inject_lasting_fault(id, Fault::Kill);
    world.hosts[&id].disk.cut_power(&mut world.random);
    world.record_fault();
}

/// Unmounts the volume of a stopped host, and keeps it so that it can return.
pub(super) fn unmount(world: &mut World<'_, impl Simulated>, id: u64) {
    let volume = take_volume(world, id);
    world.disks().unmounted.push(volume);
    world.hosts[&id].disk.set_mounted(false);
}

/// Replaces the volume of a stopped host with an empty one, and returns the old volume.
pub(super) fn take_volume(world: &mut World<'_, impl Simulated>, id: u64) -> (Volume, SimDisk) {
    world.bootstrap.wiped.insert(id);
    let host = &world.hosts[&id];
    host.durable.forget();
    let files = host.disk.detach(&DIRECTORIES);
    (mem::take(world.volume(id)), files)
}

/// Mounts a volume on a stopped host. The host's current volume is destroyed.
pub(super) fn mount(
    world: &mut World<'_, impl Simulated>,
    id: u64,
    (volume, files): (Volume, SimDisk),
) {
    take_volume(world, id);
    world.hosts[&id].disk.attach(&files);
    *world.volume(id) = volume;
    restore_mount_point(world, id);
}

/// Destroys all files of a stopped host, including its member file.
pub(super) fn wipe_host(world: &mut World<'_, impl Simulated>, id: u64) {
    world.bootstrap.wiped.insert(id);
    world.replace_disk(id, SimDisk::default());
    *world.volume(id) = Volume::default();
    restore_mount_point(world, id);
}

fn restore_mount_point(world: &mut World<'_, impl Simulated>, id: u64) {
    let has_mount_points = world.disks().layout.has_mount_points;
    world.hosts[&id].disk.set_mounted(has_mount_points);
}

/// Returns the unmounted and swapped volumes to the members that they belong to.
pub(super) fn return_volumes(world: &mut World<'_, impl Simulated>) {
    for id in world.host_ids() {
        if world.volume(id).owner.is_some_and(|owner| owner != id) {
            stop_host(world, id);
            unmount(world, id);
            world.restart_later(id);
        }
        // A host whose volume does not return gets an empty one.
        restore_mount_point(world, id);
        world.enqueue(MILLI, SimEvent::Start(id));
    }
    let unmounted = mem::take(&mut world.disks().unmounted).into_iter();
    let (foreign, own): (Vec<_>, Vec<_>) = unmounted.partition(|(volume, _)| volume.is_foreign);
    world.disks().unmounted = foreign;
    // If a member has several volumes, the one that was unmounted first remains.
    for (volume, files) in own.into_iter().rev() {
        let Some(id) = volume.owner else { continue };
        world.log_event(format!("a volume of {id} returns"));
        stop_host(world, id);
        mount(world, id, (volume, files));
        world.restart_later(id);
    }
}
