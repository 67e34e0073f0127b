//! The disk-fault mode, which corrupts, wipes, unmounts, returns and swaps the disks of any number
//! of members at once.
//!
//! Unlike the default mode, it does not keep the losses within what the cluster can tolerate. A
//! cluster may therefore lose its quorum, and empty members may bootstrap a second cluster. Only
//! replicas of the original cluster are checked against Raft's invariants and receive requests from
//! the clients.

mod divergence;
mod duplicate;
mod ending;
mod faults;
mod invariants;
mod layout;
mod restore;
mod volume;

use std::collections::BTreeMap;
use std::fmt::Debug;

use littleraft::raw::RawStateMachine;
use littleraft_core::{InstanceId, Raft};

pub(super) use self::faults::DiskFault;
use self::invariants::CommitWatch;
pub(super) use self::layout::Layout;
use self::volume::Volume;
use super::disk::SimDisk;
use super::fault::Fault;
use super::world::{SimEvent, World};
use crate::clock::{MILLI, SECOND};
use crate::report::Violation;

/// The coverage points of this mode, other than the faults themselves.
pub(super) const REACHED: &[&str] = &[
    "cluster grown from one member",
    "cluster recovered and grown again",
    "cluster restored from a backup",
    "cluster with a witness",
    "divergence detected",
    "diverged member refused to restart",
    "disk faults on several members at once",
    "disk faults on all members at once",
    "disk fault while another member is offline",
    "disk fault while another member is lagging",
    "corruption detected",
    "corrupted data moved aside",
    "old data deleted after a repair",
    "power failure during a repair",
    "repair waited more than 30 election timeouts",
    "commits continued during a repair",
    "empty directory re-admitted",
    "returned directory re-admitted",
    "member with only a state re-admitted",
    "empty member rejoined despite its flags",
    "missing volume detected",
    "volume of another member rejected",
    "foreign state rejected at startup",
    "foreign state ignored by the cluster",
    "member left over from before a recovery ignored",
    "second cluster bootstrapped",
    "duplicate cluster stopped",
    "duplicate with several members stopped",
    "duplicate with an earlier clock ignored",
    "duplicate of a restored cluster stopped",
    "duplicate cluster refused to restart",
    "all members repaired",
    "quorum of disks lost",
];

/// The state of the disk-fault mode.
pub(super) struct Disks {
    layout: Layout,
    /// The instance id of the original cluster, once it has all its members.
    original: Option<InstanceId>,
    /// The volume of each host.
    mounted: BTreeMap<u64, Volume>,
    /// The volumes that no host has mounted, with their files.
    unmounted: Vec<(Volume, SimDisk)>,
    /// The files of a state machine from another cluster, created on first use.
    foreign_state: Option<SimDisk>,
    watch: CommitWatch,
}

impl Disks {
    pub(super) fn new(layout: Layout) -> Self {
        Self {
            layout,
            original: None,
            mounted: BTreeMap::new(),
            unmounted: Vec::new(),
            foreign_state: None,
            watch: CommitWatch::default(),
        }
    }

    /// Returns the maximum time between two client requests.
    pub(super) fn request_pause_max(&self) -> u64 {
        self.layout.request_pause_max
    }
}

/// Returns whether a replica belongs to a different cluster than the one under test.
pub(super) fn is_foreign(disks: Option<&Disks>, raft: &Raft) -> bool {
    let Some(original) = disks.and_then(|disks| disks.original) else {
        return false;
    };
    let instance = raft.membership().instance;
    let instance = instance.filter(|instance| instance.cluster == original.cluster);
    raft.config().cluster != original.cluster || instance.is_some_and(|own| own != original)
}

/// Returns whether a replica's log does not show that it belongs to the cluster under test. An empty
/// replica may be following the leader of another cluster.
pub(super) fn may_be_foreign(disks: Option<&Disks>, raft: &Raft) -> bool {
    let original = disks.and_then(|disks| disks.original);
    original.is_some() && raft.membership().instance != original
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Runs the whole simulation: builds the cluster, injects disk faults, and checks the outcome.
    pub(super) fn run_disk_faults(&mut self, fault_nanos: u64) -> Result<(), Violation> {
        self.run_leader_tasks();
        self.build_cluster()?;
        let end = self.now + fault_nanos;
        if self.disks().layout.is_grown_to_five() {
            self.run_duplicate_episode()?;
        }
        while self.now < end {
            self.run_episode()?;
        }
        self.check_outcome()
    }

    /// Injects disk faults into some members, and then leaves the cluster alone for a while.
    fn run_episode(&mut self) -> Result<(), Violation> {
        let mut ids = self.in_any_order(self.hosts.keys().copied().collect());
        let count = self.random.pick(&[1, 1, 1, 1, 1, 2, 2, ids.len()]);
        let bystander = ids.split_off(count.min(ids.len())).pop();
        let bystander = bystander.filter(|_| self.random.chance(400));
        if let Some(id) = bystander {
            self.disturb(id)?;
        }
        // The same fault on several members is the likeliest way to start a second cluster.
        let common = self.random.chance(300).then(|| self.generate_disk_fault());
        let mut injected = 0;
        for id in ids {
            let fault = common.unwrap_or_else(|| self.generate_disk_fault());
            injected += usize::from(self.inject_disk_fault(fault, id));
            let pause = self.random.pick(&[0, 0, 100 * MILLI, 2 * SECOND]);
            self.pass(pause)?;
        }
        if injected == self.hosts.len() {
            self.reach("disk faults on all members at once");
        } else if injected > 1 {
            self.reach("disk faults on several members at once");
        }
        let quiet = self.random.between(1, 40) * self.election_nanos();
        self.pass(quiet)?;
        if let Some(id) = bystander {
            self.repair(id);
            self.at(MILLI, SimEvent::Start(id));
        }
        if self.random.chance(500) {
            self.return_volumes();
        }
        Ok(())
    }

    /// Takes a member offline for the rest of the episode, or lets it fall behind.
    fn disturb(&mut self, id: u64) -> Result<(), Violation> {
        let kind = self.random.pick(&[Fault::Kill, Fault::Isolated]);
        self.log_event(format!("{kind:?} at {id}"));
        self.break_down(id, kind);
        self.note_fault();
        if self.random.chance(500) {
            self.reach("disk fault while another member is offline");
            return Ok(());
        }
        self.pass(3 * SECOND)?;
        self.reach("disk fault while another member is lagging");
        self.repair(id);
        self.at(MILLI, SimEvent::Start(id));
        Ok(())
    }

    /// Returns whether clients send requests to this replica. In the disk-fault mode, they use only
    /// replicas that are known to belong to the original cluster.
    pub(super) fn serves_clients(&self, id: u64) -> bool {
        let original = self.disks.as_ref().and_then(|disks| disks.original);
        let running = self.hosts[&id].running.as_ref();
        running.is_some_and(|replica| original.is_none() || replica.raft().instance() == original)
    }

    fn disks(&mut self) -> &mut Disks {
        let disks = self.disks.as_mut();
        disks.expect("the disk-fault mode should be enabled")
    }
}
