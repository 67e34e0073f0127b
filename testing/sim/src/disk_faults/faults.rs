//! The disk faults.

use std::path::PathBuf;

use littleraft_testing::internal::disk::{LOG_DIR, SNAPSHOTS_DIR, STATE_DIR};

use super::divergence::diverge;
use super::volume::{mount, stop_host, take_volume, unmount, wipe_host};
use crate::bootstrap::Bootstrap;
use crate::clock::{MILLI, SECOND};
use crate::corruption::{Corruption, replica_files};
use crate::driver::run_for;
use crate::events::SimEvent;
use crate::fault::Faults;
use crate::settings::Options;
use crate::state_machine::Simulated;
use crate::state_machine::probe::pause_marker;
use crate::volumes::{DIRECTORIES, Volume};
use crate::world::World;

/// A kind of disk fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskFault {
    Corruption,
    LostLog,
    LostState,
    WipedVolume,
    WipedHost,
    Unmounted,
    Swapped,
    ForeignState,
    LeftoverVolume,
    Diverged,
}

impl DiskFault {
    pub(crate) const ALL: [Self; 10] = [
        Self::Corruption,
        Self::LostLog,
        Self::LostState,
        Self::WipedVolume,
        Self::WipedHost,
        Self::Unmounted,
        Self::Swapped,
        Self::ForeignState,
        Self::LeftoverVolume,
        Self::Diverged,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Corruption => "fault: file corrupted",
            Self::LostLog => "fault: log directory deleted",
            Self::LostState => "fault: state and snapshots deleted",
            Self::WipedVolume => "fault: volume wiped",
            Self::WipedHost => "fault: volume and member file wiped",
            Self::Unmounted => "fault: volume unmounted",
            Self::Swapped => "fault: volumes of two members swapped",
            Self::ForeignState => "fault: state replaced with that of another cluster",
            Self::LeftoverVolume => "fault: volume from before a recovery or restore mounted",
            Self::Diverged => "fault: state diverged",
        }
    }

    fn destroys_data(self) -> bool {
        !matches!(self, Self::Unmounted | Self::Swapped)
    }
}

pub(super) fn generate_disk_fault(world: &mut World<'_, impl Simulated>) -> DiskFault {
    // Corruption has the most variants, because it can affect any file.
    match world.random.below(20) {
        0..=5 => DiskFault::Corruption,
        // This one applies only to a durable state.
        6 | 7 => DiskFault::ForeignState,
        _ => world.random.pick(&DiskFault::ALL),
    }
}

/// Injects a fault and restarts the member. Returns `false` if the fault is not applicable.
pub(super) fn inject_disk_fault(
    world: &mut World<'_, impl Simulated>,
    fault: DiskFault,
    id: u64,
) -> bool {
    let must_keep_quorum = world.disks().layout.keeps_quorum && fault.destroys_data();
    (!must_keep_quorum || world.has_quorum_of_disks(Some(id))) && apply_disk_fault(world, fault, id)
}

/// Like [`inject_disk_fault`], even if the cluster needs the member for its quorum.
pub(super) fn apply_disk_fault(
    world: &mut World<'_, impl Simulated>,
    fault: DiskFault,
    id: u64,
) -> bool {
    let is_injected = match fault {
        DiskFault::Corruption => corrupt_file(world, id),
        DiskFault::LostLog => delete(world, id, &[LOG_DIR]),
        DiskFault::LostState => delete(world, id, &[SNAPSHOTS_DIR, STATE_DIR]),
        DiskFault::Diverged => diverge(world, id),
        DiskFault::Swapped => swap_volumes(world, id),
        DiskFault::ForeignState => install_foreign_state(world, id),
        DiskFault::LeftoverVolume => mount_leftover(world, id),
        DiskFault::WipedVolume | DiskFault::WipedHost | DiskFault::Unmounted => {
            stop_host(world, id);
            match fault {
                DiskFault::WipedVolume => drop(take_volume(world, id)),
                DiskFault::WipedHost => wipe_host(world, id),
                _ => unmount(world, id),
            }
            true
        }
    };
    if is_injected {
        world.log_event(format!("{fault:?} at {id}"));
        world.reach(fault.name());
        world.volume(id).is_known_diverged = false;
        let after = world.random.between(MILLI, world.environment.downtime_max);
        world.enqueue(after, SimEvent::Start(id));
    }
    is_injected
}

/// Corrupts a file immediately after a checkpoint, so that the corruption cannot be mistaken
/// for a torn write. The replica may keep running until its next restart.
fn corrupt_file(world: &mut World<'_, impl Simulated>, id: u64) -> bool {
    // If the latest checkpoint is corrupt too, corruption at the end of the log is undetectable.
    if world.volume(id).is_corrupt {
        return false;
    }
    let host = world.hosts.get_mut(&id).expect("replica should exist");
    let is_joining = host.is_joining();
    if !is_joining && host.running.as_mut().is_none_or(|running| running.checkpoint().is_err()) {
        return false;
    }
    // A received snapshot may be the only local copy of acknowledged entries, and its loss
    // cannot be detected.
    let mut paths = replica_files(&host.disk);
    paths.retain(|path| path.extension().is_none_or(|extension| extension != "part"));
    // The checks take this file to mean that the replica is paused.
    paths.retain(|path| *path != pause_marker());
    // The log of a joining replica has no checkpoint.
    paths.retain(|path| !is_joining || path.extension().is_none_or(|extension| extension != "wal"));
    let path: PathBuf = world.random.pick(&paths);
    let is_state = path.starts_with(STATE_DIR);
    let kind = if is_state { Corruption::Bit } else { world.random.pick(&Corruption::ALL) };
    let Some(at) = kind.inject(&host.disk, &path, &mut world.random) else {
        return false;
    };
    world.log_event(format!("{kind:?} at byte {at} of {}", path.display()));
    let volume = world.volume(id);
    volume.is_corrupt = true;
    volume.has_intact_state &= !is_state;
    if is_joining || world.random.chance_permille(800) {
        stop_host(world, id);
    }
    true
}

fn delete(world: &mut World<'_, impl Simulated>, id: u64, directories: &[&str]) -> bool {
    stop_host(world, id);
    world.hosts[&id].disk.detach(directories);
    let volume = world.volume(id);
    volume.is_corrupt = true;
    if directories.contains(&STATE_DIR) {
        volume.has_intact_state = false;
    } else {
        volume.directory_id = None;
        volume.stored = 0;
        volume.stored_aside = None;
        world.hosts[&id].durable.forget();
        world.bootstrap.wiped.insert(id);
    }
    true
}

fn swap_volumes(world: &mut World<'_, impl Simulated>, id: u64) -> bool {
    let ids = world.host_ids();
    let other = world.random.pick(&ids);
    if other == id {
        return false;
    }
    world.log_event(format!("{id} and {other} swap their volumes"));
    for id in [id, other] {
        stop_host(world, id);
        // A replica stores its id before its first start as a member.
        world.volume(id).owner.get_or_insert(id);
    }
    let first = take_volume(world, id);
    let second = take_volume(world, other);
    mount(world, id, second);
    mount(world, other, first);
    world.restart_later(other);
    true
}

/// Replaces the durable state with that of another cluster. The member may also lose its log
/// and its member file, like a host that has been moved between clusters.
fn install_foreign_state(world: &mut World<'_, impl Simulated>, id: u64) -> bool {
    if !world.volume(id).has_intact_state {
        return false;
    }
    let files = match world.disks().foreign_state.take() {
        Some(files) => files,
        None => {
            let size = world.initial_members.len() as u64 + world.random.pick(&[0, 0, 1]);
            run_other_cluster(world, size).hosts[&1].disk.detach(&[STATE_DIR])
        }
    };
    world.disks().foreign_state = Some(files.clone());
    if files.paths().is_empty() {
        return false;
    }
    stop_host(world, id);
    match world.random.below(3) {
        0 => wipe_host(world, id),
        1 => drop(take_volume(world, id)),
        _ => drop(world.hosts[&id].disk.detach(&[STATE_DIR])),
    }
    world.hosts[&id].disk.attach(&files);
    let volume = world.volume(id);
    volume.is_foreign = true;
    volume.has_intact_state = false;
    true
}

/// Runs another cluster with durable states, which may have the same initial members.
fn run_other_cluster<'w, M: Simulated>(world: &'w mut World<'_, M>, size: u64) -> World<'w, M> {
    let options =
        Options { replicas: Some((size, size)), faults: Faults(Vec::new()), ..Options::default() };
    let mut other = World::new(
        world.random.next(),
        &options,
        world.application.make,
        world.application.workload,
    );
    other.settings.is_group = world.settings.is_group;
    for host in other.hosts.values_mut() {
        host.setup.store_interval = 1;
    }
    // The ledger must not record this cluster's commands, so its clients stay idle.
    other.faults.are_active = false;
    other.bootstrap = Bootstrap::default();
    other.start_all();
    let ran = run_for(&mut other, 2 * SECOND).and_then(|()| {
        // A state that ends before a member's log begins is treated as corrupt, not as foreign.
        let max_commands = other.random.pick(&[40, 400]);
        for _ in 0..other.random.between(1, max_commands) {
            other.propose_foreign(other.leader().unwrap_or(1));
            run_for(&mut other, MILLI)?;
        }
        run_for(&mut other, SECOND / 2)
    });
    if let Err(violation) = ran {
        world.ledger.lock().violation = Some(violation);
    }
    other
}

/// Keeps the volumes of the cluster from before a restore, so that they can return.
pub(super) fn keep_former_volumes(world: &mut World<'_, impl Simulated>) {
    let members = world.initial_members.clone();
    let former = run_other_cluster(world, members.len() as u64);
    let has_same_members = former.initial_members == members;
    let hosts = former.hosts.iter().filter(|_| has_same_members);
    let leftovers: Vec<_> = hosts.map(|(id, host)| (*id, host.disk.detach(&DIRECTORIES))).collect();
    drop(former);
    for (id, files) in leftovers {
        let volume = Volume { owner: Some(id), is_foreign: true, ..Volume::default() };
        world.disks().unmounted.push((volume, files));
    }
}

/// Mounts the volume that a member had before the quorum-loss recovery or the restore.
fn mount_leftover(world: &mut World<'_, impl Simulated>, id: u64) -> bool {
    let found = world
        .disks()
        .unmounted
        .iter()
        .position(|(volume, _)| volume.is_foreign && volume.owner == Some(id));
    let Some(at) = found else {
        return false;
    };
    let leftover = world.disks().unmounted.remove(at);
    stop_host(world, id);
    mount(world, id, leftover);
    true
}
