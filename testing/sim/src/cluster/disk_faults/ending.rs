//! The end of a run. If a quorum of disks has survived, all members must be repaired and must have
//! every acknowledged write. Otherwise, the surviving disks must still have their data.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;
use littleraft_core::MemberId;

use crate::clock::{MILLI, SECOND};
use crate::cluster::setup::Mode;
use crate::cluster::world::World;
use crate::report::Violation;

/// The time within which all members must be repaired.
const REPAIR_NANOS: u64 = 120 * SECOND;
/// The time for which a cluster without a quorum of disks is observed.
const OBSERVED_NANOS: u64 = 5 * SECOND;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn check_outcome(&mut self) -> Result<(), Violation> {
        self.return_volumes();
        self.end_undetected_divergence();
        // Restart the members whose corruption has not been detected yet.
        for id in self.running().collect::<Vec<_>>() {
            if self.volume(id).is_corrupt {
                self.stop_host(id);
            }
        }
        self.faults.are_active = false;
        self.repair_all();
        self.pass(3 * SECOND)?;
        if self.await_repairs()? {
            self.reach("all members repaired");
            self.commit_again(&self.members(), "all members were repaired")?;
            self.settle()?;
            self.finish_leader_tasks()?;
            self.settle()?;
            let applied = self.members_running().map(|running| running.applied());
            self.clients.check(applied.min().unwrap_or(0));
            self.check_digests();
        } else {
            self.reach("quorum of disks lost");
            self.clients.check(u64::MAX);
        }
        for id in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.check_stored_copy(id);
        }
        self.check()
    }

    /// Runs until all members are repaired. Returns `false` if too few disks have survived.
    pub(super) fn await_repairs(&mut self) -> Result<bool, Violation> {
        let started_at = self.now;
        while self.members().is_empty() || self.unrepaired().is_some() {
            if self.has_quorum_of_disks(None) {
                self.ensure(self.now < started_at + REPAIR_NANOS, "repair", || {
                    let id = self.unrepaired();
                    let error = id.map(|id| &self.hosts[&id].last_error);
                    format!("a quorum of disks is intact, but {id:?} is not repaired: {error:?}")
                })?;
                self.wipe_stuck_hosts();
            } else if self.now > started_at + OBSERVED_NANOS {
                return Ok(false);
            }
            self.pass(200 * MILLI)?;
        }
        Ok(true)
    }

    /// Records that only a wipe lets this member return.
    pub(in crate::cluster) fn request_wipe(&mut self, id: u64) {
        self.volume(id).needs_operator = true;
    }

    /// Wipes the hosts that have the data of another cluster or cannot repair themselves.
    fn wipe_stuck_hosts(&mut self) {
        for id in self.hosts.keys().copied().collect::<Vec<_>>() {
            let (host, members) = (&self.hosts[&id], self.checks.members());
            // A state from before a recovery names the former cluster.
            let joiner = host.process.as_ref().filter(|_| host.is_joining());
            let state = joiner.and_then(|process| process.cluster_of_state);
            let has_former_state = state.is_some_and(|cluster| cluster != self.cluster);
            // A replaced directory is not notified if the voters that it lists are gone too.
            let is_forgotten = host.running.as_ref().is_some_and(|running| {
                let mut voters = running.membership().voting_ids();
                !members.contains(running.raft().config().id)
                    && self.checks.has_removed(running.raft().config().id)
                    && !voters.any(|voter| members.contains(voter))
            });
            if has_former_state && self.volume(id).is_foreign {
                self.reach("foreign state without a log kept");
            }
            // A corrupt directory that has never run takes its cluster from the host's member file.
            let last_cluster = self.disks().last_clusters.get(&id).copied();
            let was_foreign = last_cluster.is_some_and(|cluster| cluster != self.cluster);
            let volume = self.volume(id);
            volume.needs_operator |= was_foreign && volume.is_corrupt && volume.cluster.is_none();
            if volume.is_foreign || volume.needs_operator || has_former_state || is_forgotten {
                self.log_event(format!("the operator wipes {id}"));
                self.stop_host(id);
                self.wipe_host(id);
                // A sole initial member would bootstrap again.
                let setup = &mut self.host(id).setup;
                (setup.mode, setup.initializes) = (Mode::Idle, false);
                self.down(id);
            }
        }
    }

    /// Returns a member that is not running as a voter on its only data directory.
    pub(super) fn unrepaired(&self) -> Option<u64> {
        let members = self.checks.members();
        let unrepaired = members.members.iter().find(|member| {
            let id = member.id.0;
            let is_running =
                self.serves_clients(id) && member.directories().eq(self.hosts[&id].member_id());
            !is_running || members.is_joint() || !members.is_voter(member.id)
        });
        unrepaired.map(|member| member.id.0)
    }

    /// Returns whether the intact directories suffice for the cluster to make progress, even
    /// without that of the member `without`.
    pub(super) fn has_quorum_of_disks(&self, without: Option<u64>) -> bool {
        self.checks
            .are_enough_directories(|id| self.is_intact(id) && without != Some(id.replica.0))
    }

    /// Returns whether this data directory is mounted, and no fault has affected it.
    pub(super) fn is_intact(&self, id: MemberId) -> bool {
        let volume = self
            .disks
            .as_ref()
            .and_then(|disks| disks.mounted.get(&id.replica.0));
        let is_intact = volume.is_some_and(|volume| {
            !volume.is_corrupt && !volume.is_foreign && volume.directory_id == Some(id.directory_id)
        });
        is_intact && !self.has_diverged(id.replica.0)
    }
}
