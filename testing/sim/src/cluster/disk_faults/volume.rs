//! Volumes. A volume holds a member's log and state, but not the copy of the member file that is
//! next to the data directory.

use std::fmt::Debug;
use std::mem;

use littleraft::raw::RawStateMachine;

use crate::clock::MILLI;
use crate::cluster::disk::{LOG_DIR, MACHINE_DIR, SimDisk};
use crate::cluster::fault::Fault;
use crate::cluster::world::{SimEvent, World};

/// The directories on a volume.
pub(super) const DIRECTORIES: [&str; 2] = [LOG_DIR, MACHINE_DIR];

/// What the simulator has observed about a volume, and what it has done to it.
#[derive(Clone, Debug, Default)]
pub(super) struct Volume {
    /// The member that last ran on this volume.
    pub(super) owner: Option<u64>,
    /// The data directory that was last opened on this volume.
    pub(super) directory_id: Option<u64>,
    /// The index up to which that directory has stored the committed entries.
    pub(super) held: u64,
    /// The value of `held` for the data that a repair has moved aside.
    pub(super) held_aside: Option<u64>,
    /// Whether a fault has corrupted or deleted files since the last successful start.
    pub(super) is_corrupt: bool,
    /// Whether the volume has a durable state that no fault has touched.
    pub(super) has_intact_state: bool,
    /// Whether the volume has data of another cluster.
    pub(super) is_foreign: bool,
    /// The cluster of that directory.
    pub(super) cluster: Option<u64>,
    /// Whether the volume is corrupt in a way that the member cannot repair by itself.
    pub(super) needs_operator: bool,
    /// Whether the member has recorded that its state has diverged, and no fault has occurred
    /// since.
    pub(super) is_known_diverged: bool,
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn volume(&mut self, id: u64) -> &mut Volume {
        self.disks().mounted.entry(id).or_default()
    }

    /// Marks the volumes of the other clusters that a disturbed bootstrap has created.
    pub(in crate::cluster) fn mark_foreign_volumes(&mut self) {
        let cluster = self.cluster;
        for volume in self.disks().mounted.values_mut() {
            if volume.cluster.is_some_and(|own| own != cluster) {
                (volume.is_foreign, volume.has_intact_state) = (true, false);
            }
        }
    }

    /// Kills the process or cuts the power, so that the host's files can be changed.
    pub(super) fn stop_host(&mut self, id: u64) {
        self.break_down(id, Fault::Kill);
        self.hosts[&id].disk.cut_power(&mut self.random);
        self.note_fault();
    }

    /// Unmounts the volume of a stopped host, and keeps it so that it can return.
    pub(super) fn unmount(&mut self, id: u64) {
        let volume = self.take_volume(id);
        self.disks().unmounted.push(volume);
        self.hosts[&id].disk.set_mounted(false);
    }

    /// Replaces the volume of a stopped host with an empty one, and returns the old volume.
    pub(super) fn take_volume(&mut self, id: u64) -> (Volume, SimDisk) {
        self.bootstrap.wiped.insert(id);
        let host = &self.hosts[&id];
        host.durable.forget();
        let files = host.disk.detach(&DIRECTORIES);
        (mem::take(self.volume(id)), files)
    }

    /// Mounts a volume on a stopped host. The host's current volume is destroyed.
    pub(super) fn mount(&mut self, id: u64, (volume, files): (Volume, SimDisk)) {
        self.take_volume(id);
        self.hosts[&id].disk.attach(&files);
        *self.volume(id) = volume;
        self.restore_mount_point(id);
    }

    /// Destroys all files of a stopped host, including its member file.
    pub(super) fn wipe_host(&mut self, id: u64) {
        self.bootstrap.wiped.insert(id);
        self.replace_disk(id, SimDisk::default());
        *self.volume(id) = Volume::default();
        self.restore_mount_point(id);
    }

    fn restore_mount_point(&mut self, id: u64) {
        let has_mount_points = self.disks().layout.has_mount_points;
        self.hosts[&id].disk.set_mounted(has_mount_points);
    }

    /// Returns the unmounted and swapped volumes to the members that they belong to.
    pub(super) fn return_volumes(&mut self) {
        for id in self.hosts.keys().copied().collect::<Vec<_>>() {
            if self.volume(id).owner.is_some_and(|owner| owner != id) {
                self.stop_host(id);
                self.unmount(id);
                self.down(id);
            }
            // A host whose volume does not return gets an empty one.
            self.restore_mount_point(id);
            self.at(MILLI, SimEvent::Start(id));
        }
        let unmounted = mem::take(&mut self.disks().unmounted).into_iter();
        let (foreign, own): (Vec<_>, Vec<_>) = unmounted.partition(|(volume, _)| volume.is_foreign);
        self.disks().unmounted = foreign;
        // If a member has several volumes, the one that was unmounted first remains.
        for (volume, files) in own.into_iter().rev() {
            let Some(id) = volume.owner else { continue };
            self.log_event(format!("a volume of {id} returns"));
            self.stop_host(id);
            self.mount(id, (volume, files));
            self.down(id);
        }
    }
}
