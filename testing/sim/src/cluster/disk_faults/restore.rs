//! A cluster that was restored from a backup. Its id differs from the hash of its members' flags.

use std::fmt::Debug;
use std::sync::Arc;

use littleraft::raw::RawStateMachine;
use littleraft_engine::raw::Kind;
use littleraft_tools::recover::RecoveryEnv;
use littleraft_tools::restore::{Restoration, restore_cluster_in};

use super::volume::{DIRECTORIES, Volume};
use crate::cluster::lost_data::LOG_DIR;
use crate::cluster::node::TOKEN;
use crate::cluster::probe::Probe;
use crate::cluster::world::World;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Creates every member's directory with the library's restore code, and keeps the volumes of
    /// the former cluster so that they can return. This requires a durable state on all members.
    pub(super) fn restore_from_backup(&mut self) {
        let mut setups = self.hosts.values().map(|host| &host.setup);
        if setups.any(|setup| setup.is_witness || setup.stored_every == 0) {
            return;
        }
        let flags = self.initial_members.clone();
        let former = self.run_other_cluster(flags.len() as u64);
        let has_same_flags = former.initial_members == flags;
        let hosts = former.hosts.iter().filter(|_| has_same_flags);
        let leftovers: Vec<_> = hosts
            .map(|(id, host)| (*id, host.disk.detach(&DIRECTORIES)))
            .collect();
        drop(former);
        for (id, files) in leftovers {
            let volume = Volume {
                owner: Some(id),
                is_foreign: true,
                ..Volume::default()
            };
            self.disks().unmounted.push((volume, files));
        }
        for id in Vec::from_iter(self.hosts.keys().copied()) {
            self.cluster = self.restore_member(id);
            self.hosts[&id].durable.forget();
        }
        self.reach("cluster restored from a backup");
    }

    /// Restores one member, and returns the id of the new cluster.
    fn restore_member(&mut self, id: u64) -> u64 {
        let members = self.initial_members.iter();
        let members = members.map(|member| (member.id, &member.address));
        let restoration = Restoration::new(id, members, "a backup").cluster_token(TOKEN);
        let disk = &self.hosts[&id].disk;
        let mut machine = self.machine(id, disk).expect("state should be empty");
        let (position, library) = restoration.machine_at();
        while Probe::last_persisted(&machine).is_some_and(|(durable, _)| durable != position) {
            Probe::commit(&mut machine, position, &library).expect("disk should work");
        }
        let env = RecoveryEnv {
            disk: Arc::new(disk.clone()),
            wall: self.now,
            random: self.random.next() | 1,
        };
        restore_cluster_in(&env, LOG_DIR.as_ref(), &restoration).expect("restore should succeed")
    }
}
