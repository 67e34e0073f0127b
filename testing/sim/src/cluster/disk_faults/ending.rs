//! The end of a run. If a quorum of disks has survived, all members must be repaired and must have
//! every acknowledged write. Otherwise, the surviving disks must still have their data.

use std::fmt::Debug;

use littleraft::cluster::ReplicaId;
use littleraft::raw::RawStateMachine;

use super::is_foreign;
use crate::clock::{MILLI, SECOND};
use crate::cluster::world::World;
use crate::report::Violation;

/// The time within which all members must be repaired.
const REPAIR_NANOS: u64 = 120 * SECOND;
/// The time for which a cluster without a quorum of disks is observed. It exceeds the bootstrap
/// timeout, so that empty members have the opportunity to start a second cluster.
const OBSERVED_NANOS: u64 = 15 * SECOND;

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
        self.injects_faults = false;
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
    fn await_repairs(&mut self) -> Result<bool, Violation> {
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

    /// Stops a member whose corruption cannot be repaired automatically.
    pub(in crate::cluster) fn leave_to_operator(&mut self, id: u64) {
        self.host(id).running = None;
        self.volume(id).needs_operator = true;
    }

    /// Wipes the hosts that have the data of another cluster or cannot repair themselves.
    fn wipe_stuck_hosts(&mut self) {
        for id in self.hosts.keys().copied().collect::<Vec<_>>() {
            let has_no_peers = self.hosts[&id]
                .repair
                .as_ref()
                .is_some_and(|repair| self.now > repair.started_at + SECOND)
                && self.lacks_member_file(id);
            if self.volume(id).is_foreign || self.volume(id).needs_operator || has_no_peers {
                self.log_event(format!("the operator wipes {id}"));
                self.stop_host(id);
                self.wipe_host(id);
                let host = self.hosts.get_mut(&id).expect("replica should exist");
                host.setup.waits_for_all = true;
                self.down(id);
            }
        }
    }

    /// Returns a member that is not running as a voter on the directory that it is bound to.
    pub(super) fn unrepaired(&self) -> Option<u64> {
        let members = self.checks.members();
        let unrepaired = members.members.iter().find(|member| {
            let running = self.hosts[&member.id.0].running.as_ref();
            let is_bound = running.map(|replica| replica.raft()).is_some_and(|raft| {
                !is_foreign(self.disks.as_ref(), raft)
                    && member.directory_id == Some(raft.config().directory_id)
            });
            !is_bound || members.is_joint() || !members.is_voter(member.id)
        });
        unrepaired.map(|member| member.id.0)
    }

    /// Returns whether the intact, bound directories suffice for the cluster to make progress, even
    /// without that of the member `without`.
    pub(super) fn has_quorum_of_disks(&self, without: Option<u64>) -> bool {
        let Some(disks) = &self.disks else {
            return true;
        };
        self.checks.are_enough(|id| {
            let member = self.checks.members().member(ReplicaId(id));
            let bound = member.and_then(|member| member.directory_id);
            let is_intact = disks.mounted.get(&id).is_some_and(|volume| {
                !volume.is_corrupt && !volume.is_foreign && volume.directory_id == bound
            });
            is_intact && !self.has_diverged(id) && bound.is_some() && without != Some(id)
        })
    }
}
