//! The disk faults.

use std::fmt::Debug;
use std::path::PathBuf;

use littleraft::raw::RawStateMachine;

use super::volume::{DIRECTORIES, Volume};
use crate::clock::{MILLI, SECOND};
use crate::cluster::bootstrap::Bootstrap;
use crate::cluster::corruption::Corruption;
use crate::cluster::disk::{LOG_DIR, MACHINE_DIR, SNAPSHOTS_DIR};
use crate::cluster::fault::Faults;
use crate::cluster::simulation::Options;
use crate::cluster::world::{SimEvent, World};

/// A kind of disk fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum DiskFault {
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
    pub(in crate::cluster) const ALL: [Self; 10] = [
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

    pub(in crate::cluster) fn name(self) -> &'static str {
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

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn generate_disk_fault(&mut self) -> DiskFault {
        // Corruption has the most variants, because it can affect any file.
        match self.random.below(20) {
            0..=5 => DiskFault::Corruption,
            // This one applies only to a durable state.
            6 | 7 => DiskFault::ForeignState,
            _ => self.random.pick(&DiskFault::ALL),
        }
    }

    /// Injects a fault and restarts the member. Returns `false` if the fault is not applicable.
    pub(super) fn inject_disk_fault(&mut self, fault: DiskFault, id: u64) -> bool {
        let must_spare = self.disks().layout.keeps_quorum && fault.destroys_data();
        (!must_spare || self.has_quorum_of_disks(Some(id))) && self.apply_disk_fault(fault, id)
    }

    /// Like [`inject_disk_fault`](Self::inject_disk_fault), even if the cluster needs the member.
    pub(super) fn apply_disk_fault(&mut self, fault: DiskFault, id: u64) -> bool {
        let is_injected = match fault {
            DiskFault::Corruption => self.corrupt_file(id),
            DiskFault::LostLog => self.delete(id, &[LOG_DIR]),
            DiskFault::LostState => self.delete(id, &[SNAPSHOTS_DIR, MACHINE_DIR]),
            DiskFault::Diverged => self.diverge(id),
            DiskFault::Swapped => self.swap_volumes(id),
            DiskFault::ForeignState => self.install_foreign_state(id),
            DiskFault::LeftoverVolume => self.mount_leftover(id),
            DiskFault::WipedVolume | DiskFault::WipedHost | DiskFault::Unmounted => {
                self.stop_host(id);
                match fault {
                    DiskFault::WipedVolume => drop(self.take_volume(id)),
                    DiskFault::WipedHost => self.wipe_host(id),
                    _ => self.unmount(id),
                }
                true
            }
        };
        if is_injected {
            self.log_event(format!("{fault:?} at {id}"));
            self.reach(fault.name());
            self.volume(id).is_known_diverged = false;
            let after = self.random.between(MILLI, self.environment.down_max);
            self.at(after, SimEvent::Start(id));
        }
        is_injected
    }

    /// Corrupts a file immediately after a checkpoint, so that the corruption cannot be mistaken
    /// for a torn write. The replica may keep running until its next restart.
    fn corrupt_file(&mut self, id: u64) -> bool {
        // If the latest checkpoint is corrupt too, corruption at the end of the log is undetectable.
        if self.volume(id).is_corrupt {
            return false;
        }
        let host = self.hosts.get_mut(&id).expect("replica should exist");
        let is_joining = host.is_joining();
        if !is_joining
            && host
                .running
                .as_mut()
                .is_none_or(|running| running.checkpoint().is_err())
        {
            return false;
        }
        // A received snapshot may be the only local copy of acknowledged entries, and its loss
        // cannot be detected.
        let mut paths = host.disk.paths();
        paths.retain(|path| path.extension().is_none_or(|extension| extension != "part"));
        // The log of a joining replica has no checkpoint.
        paths.retain(|path| {
            !is_joining || path.extension().is_none_or(|extension| extension != "wal")
        });
        let path: PathBuf = self.random.pick(&paths);
        let is_state = path.starts_with(MACHINE_DIR);
        let kind = if is_state {
            Corruption::Bit
        } else {
            self.random.pick(&Corruption::ALL)
        };
        let Some(at) = kind.inject(&host.disk, &path, &mut self.random) else {
            return false;
        };
        self.log_event(format!("{kind:?} at byte {at} of {}", path.display()));
        let volume = self.volume(id);
        volume.is_corrupt = true;
        volume.has_intact_state &= !is_state;
        if is_joining || self.random.chance(800) {
            self.stop_host(id);
        }
        true
    }

    fn delete(&mut self, id: u64, directories: &[&str]) -> bool {
        self.stop_host(id);
        self.hosts[&id].disk.detach(directories);
        let volume = self.volume(id);
        volume.is_corrupt = true;
        if directories.contains(&MACHINE_DIR) {
            volume.has_intact_state = false;
        } else {
            (volume.directory_id, volume.held, volume.held_aside) = (None, 0, None);
            self.hosts[&id].durable.forget();
            self.bootstrap.wiped.insert(id);
        }
        true
    }

    fn swap_volumes(&mut self, id: u64) -> bool {
        let ids: Vec<u64> = self.hosts.keys().copied().collect();
        let other = self.random.pick(&ids);
        if other == id {
            return false;
        }
        self.log_event(format!("{id} and {other} swap their volumes"));
        self.stop_host(id);
        self.stop_host(other);
        let (first, second) = (self.take_volume(id), self.take_volume(other));
        self.mount(id, second);
        self.mount(other, first);
        self.down(other);
        true
    }

    /// Replaces the durable state with that of another cluster. The member may also lose its log
    /// and its member file, like a host that has been moved between clusters.
    fn install_foreign_state(&mut self, id: u64) -> bool {
        if !self.volume(id).has_intact_state {
            return false;
        }
        let files = match self.disks().foreign_state.take() {
            Some(files) => files,
            None => {
                let size = self.initial_members.len() as u64 + self.random.pick(&[0, 0, 1]);
                self.run_other_cluster(size).hosts[&1]
                    .disk
                    .detach(&[MACHINE_DIR])
            }
        };
        self.disks().foreign_state = Some(files.clone());
        if files.paths().is_empty() {
            return false;
        }
        self.stop_host(id);
        match self.random.below(3) {
            0 => self.wipe_host(id),
            1 => drop(self.take_volume(id)),
            _ => drop(self.hosts[&id].disk.detach(&[MACHINE_DIR])),
        }
        self.hosts[&id].disk.attach(&files);
        let volume = self.volume(id);
        (volume.is_foreign, volume.has_intact_state) = (true, false);
        true
    }

    /// Runs another cluster with durable states, which may have the same flags.
    pub(super) fn run_other_cluster(&mut self, size: u64) -> World<'_, M> {
        let options = Options {
            replicas: Some((size, size)),
            faults: Faults(Vec::new()),
            ..Options::default()
        };
        let mut other = World::new(
            self.random.next(),
            &options,
            self.application.make,
            self.application.workload,
        );
        for host in other.hosts.values_mut() {
            host.setup.stored_every = 1;
        }
        // The ledger must not record this cluster's commands, so its clients stay idle.
        (other.faults.are_active, other.bootstrap) = (false, Bootstrap::default());
        other.start_all();
        let ran = other.pass(2 * SECOND).and_then(|()| {
            // A state that ends before a member's log begins is treated as corrupt, not as foreign.
            let most = other.random.pick(&[40, 400]);
            for _ in 0..other.random.between(1, most) {
                other.propose_foreign(other.leader().unwrap_or(1));
                other.pass(MILLI)?;
            }
            other.pass(SECOND / 2)
        });
        if let Err(violation) = ran {
            self.ledger.open().violation = Some(violation);
        }
        other
    }

    /// Keeps the volumes of the cluster from before a restore, so that they can return.
    pub(super) fn keep_former_volumes(&mut self) {
        let members = self.initial_members.clone();
        let former = self.run_other_cluster(members.len() as u64);
        let has_same_members = former.initial_members == members;
        let hosts = former.hosts.iter().filter(|_| has_same_members);
        let leftovers =
            Vec::from_iter(hosts.map(|(id, host)| (*id, host.disk.detach(&DIRECTORIES))));
        drop(former);
        for (id, files) in leftovers {
            let volume = Volume {
                owner: Some(id),
                is_foreign: true,
                ..Volume::default()
            };
            self.disks().unmounted.push((volume, files));
        }
    }

    /// Mounts the volume that a member had before the quorum-loss recovery or the restore.
    fn mount_leftover(&mut self, id: u64) -> bool {
        let mut unmounted = self.disks().unmounted.iter();
        let found = unmounted.position(|(volume, _)| volume.is_foreign && volume.owner == Some(id));
        let Some(at) = found else {
            return false;
        };
        let leftover = self.disks().unmounted.remove(at);
        self.stop_host(id);
        self.mount(id, leftover);
        true
    }
}
