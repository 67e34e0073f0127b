//! The history of the cluster before the disk faults begin.

use std::fmt::Debug;

use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;

use crate::clock::{MILLI, SECOND};
use crate::cluster::setup::Mode;
use crate::cluster::world::{SimEvent, World};
use crate::random::Random;
use crate::report::Violation;

/// The time within which a fault-free cluster must have all its members.
const BUILD_NANOS: u64 = 60 * SECOND;

/// The way in which a cluster is built.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct Layout {
    origin: Origin,
    /// Whether disk faults begin during the bootstrap.
    is_disturbed: bool,
    size: u64,
    /// Whether destructive faults are limited to those that leave a quorum of disks.
    pub(super) keeps_quorum: bool,
    /// Whether a member can detect that its volume is not mounted.
    pub(super) has_mount_points: bool,
    /// The maximum time between two client requests. Most runs have a light load, because
    /// requests account for most of the CPU time.
    pub(super) request_pause_max: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// All members are initial members.
    Bootstrapped,
    /// One member bootstraps the cluster, and the others join it.
    Grown,
    /// The cluster is recovered from one member. The others are added again, and keep their
    /// original flags.
    Recovered,
}

impl Layout {
    pub(in crate::cluster) fn generate(replicas: Option<(u64, u64)>, random: &mut Random) -> Self {
        Self {
            origin: random.pick(&[Origin::Bootstrapped, Origin::Grown, Origin::Recovered]),
            is_disturbed: random.chance(600),
            size: match replicas {
                None => random.pick(&[2, 3, 3, 3, 3, 4, 5, 5]),
                Some((low, high)) => random.between(low, high),
            },
            keeps_quorum: random.chance(600),
            has_mount_points: random.chance(300),
            request_pause_max: random.pick(&[40, 200, 400, 400, 400]) * MILLI,
        }
    }

    /// Returns whether there is one initial member, without which the others keep a quorum.
    pub(super) fn can_spare_sole_member(self) -> bool {
        self.origin == Origin::Grown && self.size >= 3
    }

    /// Returns the number of initial members.
    pub(in crate::cluster) fn initial_members(self) -> u64 {
        match self.origin {
            Origin::Grown => 1,
            Origin::Bootstrapped | Origin::Recovered => self.size,
        }
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Starts the cluster, and runs until all members are voters. Returns `false` if the cluster
    /// has already lost its quorum of disks.
    pub(super) fn build_cluster(&mut self) -> Result<bool, Violation> {
        let Layout {
            origin,
            is_disturbed,
            size,
            has_mount_points,
            ..
        } = self.disks().layout;
        for host in self.hosts.values() {
            host.disk.set_mounted(has_mount_points);
        }
        self.start_all();
        if self.bootstrap.is_restored() {
            self.keep_former_volumes();
        }
        if is_disturbed && self.hosts.len() > 1 && !self.disturb_bootstrap()? {
            return Ok(false);
        }
        self.await_voters(self.hosts.len())?;
        if origin == Origin::Grown {
            self.reach("cluster grown from one member");
            for id in 2..=size {
                let is_witness = id == size && id > 2 && self.settings.witnesses.is_some();
                self.add_replica(id, is_witness);
                if self.random.chance(500) {
                    let setup = &mut self.host(id).setup;
                    (setup.mode, setup.join_at) = (Mode::Join, (1..id).collect());
                }
                self.hosts[&id].disk.set_mounted(has_mount_points);
                self.add_member(id)?;
            }
        } else if origin == Origin::Recovered && size > 1 {
            self.recover_and_grow()?;
        }
        if self.hosts.values().any(|host| host.setup.is_witness) {
            self.reach("cluster with a witness");
        }
        // Leave time for the member files to be written.
        self.pass(SECOND)?;
        self.disks().is_built = true;
        Ok(true)
    }

    fn recover_and_grow(&mut self) -> Result<(), Violation> {
        // Only the leader is certain to have every acknowledged write.
        let has_survivor = |world: &Self| world.survivor().is_some();
        self.step_until(has_survivor)?;
        let Some(survivor) = self.survivor() else {
            return Ok(());
        };
        let mut others: Vec<u64> = self.hosts.keys().copied().collect();
        others.retain(|id| *id != survivor);
        for id in &others {
            self.stop_host(*id);
            self.volume(*id).is_foreign = true;
            self.unmount(*id);
            self.wipe_host(*id);
        }
        self.recover_from(survivor);
        self.await_voters(1)?;
        for id in others {
            self.add_member(id)?;
        }
        self.reach("cluster recovered and grown again");
        Ok(())
    }

    /// Adds a member, and then starts it, as an operator would. A joining one may add itself.
    fn add_member(&mut self, id: u64) -> Result<(), Violation> {
        let voters = self.checks.members().voters().count();
        let end = self.now + BUILD_NANOS;
        if self.hosts[&id].setup.mode == Mode::Join && self.random.chance(700) {
            self.start(id);
            return self.await_voters(voters + 1);
        }
        while self.checks.members().member(ReplicaId(id)).is_none() && self.now < end {
            if let Some(leader) = self.leader().filter(|_| self.operator.changes.is_empty()) {
                self.propose_change(leader, vec![self.joining(id)], None);
            }
            self.pass(20 * MILLI)?;
        }
        self.pass(SECOND / 2)?;
        self.at(MILLI, SimEvent::Start(id));
        self.await_voters(voters + 1)
    }

    pub(super) fn await_voters(&mut self, count: usize) -> Result<(), Violation> {
        let end = self.now + BUILD_NANOS;
        while self.members().len() != count || self.unrepaired().is_some() {
            self.ensure(self.now < end, "liveness", || {
                format!("a fault-free cluster did not reach {count} voters")
            })?;
            self.pass(20 * MILLI)?;
        }
        Ok(())
    }
}
