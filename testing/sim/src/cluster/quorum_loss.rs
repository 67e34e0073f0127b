//! Quorum-loss recovery. The operator recovers the cluster from the surviving replica with
//! `recover_cluster`. The surviving replica has all committed entries, so the recovery must not
//! lose any data. Some of the lost replicas restart later, and they must not be able to rejoin the
//! cluster.

use std::fmt::Debug;
use std::sync::Arc;

use littleraft::raw::RawStateMachine;
use littleraft_tools::recover::{Recovery, RecoveryEnv, recover_cluster_in};

use super::disk::{Failure, LOG_DIR};
use super::world::World;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn lose_majority(&mut self) {
        let Some(survivor) = self.survivor() else {
            return;
        };
        self.reach("quorum lost");
        let members = self.members();
        let others = members.iter().copied().filter(|id| *id != survivor);
        let running = self.hosts[&survivor].running.as_ref();
        let voters = running.map_or(0, |replica| replica.membership().voters().count() as u64);
        let back_max = self.random.below(voters / 2 + 1) as usize;
        for (number, id) in others.enumerate() {
            self.end(id);
            self.hosts[&id].disk.survive_kill();
            if number < back_max {
                self.down(id);
            } else {
                self.hosts
                    .get_mut(&id)
                    .expect("replica should exist")
                    .is_gone = true;
            }
        }
        self.recover_from(survivor);
    }

    /// Recovers the cluster from this replica, and restarts it.
    pub(super) fn recover_from(&mut self, survivor: u64) {
        self.end(survivor);
        self.hosts[&survivor].disk.cut_power(&mut self.random);
        self.log_event(format!("{survivor} is the only survivor"));
        self.checks.recovered(survivor);
        self.recover(survivor);
        self.down(survivor);
    }

    /// Returns the leader of a settled cluster, if it is a full replica and its whole log is
    /// durable and intact.
    pub(super) fn survivor(&self) -> Option<u64> {
        let leader = self
            .leader()
            .filter(|id| !self.hosts[id].setup.is_witness)?;
        let progress = self.hosts[&leader].running.as_ref()?.progress();
        // Check that no member has a higher term than the leader. A member may have advanced to a
        // higher term and then crashed before the leader received any message from that term.
        let is_newest = self
            .members_running()
            .all(|replica| replica.progress().term <= progress.term);
        let has_all = is_newest && progress.durable == progress.last && !self.is_corrupted(leader);
        (has_all && self.can_be_spared(leader)).then_some(leader)
    }

    /// Recovers the cluster, and retries if a power failure interrupts the recovery.
    fn recover(&mut self, id: u64) {
        self.hosts[&id].disk.set_room(None);
        self.hosts[&id].disk.fail_reads(None);
        let fails = self.random.chance(500);
        if fails {
            let after = self.random.below(20);
            self.hosts[&id].disk.fail_after(after, Failure::Power);
        }
        let mut recovered = self.try_to_recover(id);
        if recovered.is_err() && self.hosts[&id].disk.has_failed_operation() {
            self.reach("quorum-loss recovery interrupted");
            self.hosts[&id].disk.cut_power(&mut self.random);
            recovered = self.try_to_recover(id);
        }
        self.hosts[&id].disk.survive_kill();
        match recovered {
            Ok(cluster) => {
                self.cluster = cluster;
                self.bootstrap.committed.insert(cluster);
                // Recovery has rewritten the membership on disk.
                self.hosts[&id].durable.forget();
            }
            Err(error) => self.violate("recovery", format!("replica {id}: {error}")),
        }
    }

    fn try_to_recover(&mut self, id: u64) -> Result<u64, String> {
        let around = RecoveryEnv {
            disk: Arc::new(self.hosts[&id].disk.clone()),
            wall: self.now,
            random: self.random.next(),
        };
        let recovery = Recovery::accept_data_loss();
        let recovered = recover_cluster_in(around, LOG_DIR.as_ref(), &recovery);
        recovered
            .map(|recovered| recovered.cluster)
            .map_err(|error| error.to_string())
    }
}
