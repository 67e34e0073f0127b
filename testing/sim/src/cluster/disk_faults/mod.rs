//! The disk-fault mode, which corrupts, wipes, unmounts, returns and swaps the disks of any number
//! of members at once.
//!
//! Unlike the default mode, it does not keep the losses within what the cluster can tolerate. A
//! cluster may therefore lose its quorum, and empty members may bootstrap a second cluster. Only
//! replicas of the original cluster are checked against Raft's invariants and receive requests from
//! the clients.

mod all_corrupt;
mod bootstrap;
mod divergence;
mod duplicate;
mod ending;
mod faults;
mod invariants;
mod layout;
mod volume;

use std::collections::BTreeMap;
use std::fmt::Debug;

use littleraft::raw::RawStateMachine;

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
    "process killed during the bootstrap",
    "founder restarted before a reply arrived",
    "volume wiped during the bootstrap",
    "host wiped during the bootstrap",
    "log lost during the bootstrap",
    "corruption during the bootstrap",
    "disk fault before the cluster was created",
    "disk fault before the first commit",
    "disk fault before all initial members had entered",
    "disk fault after the bootstrap",
    "disk fault on a joining replica",
    "disk fault on a repairing replica",
    "disk fault on a replacement",
    "bootstrap completed despite disk faults",
    "bootstrap repeated by the operator",
    "all members corrupt, and nothing erased",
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
    "empty directory admitted",
    "state without a log replaced",
    "replaced directory stopped",
    "replacement dropped after the old directory returned",
    "bootstrap blocked by a member file",
    "missing volume detected",
    "volume of another member rejected",
    "foreign state rejected at startup",
    "foreign state without a log kept",
    "member left over from before a recovery ignored",
    "sole member bootstrapped a second cluster",
    "wiped members formed a second cluster",
    "duplicate cluster stopped",
    "duplicate cluster refused to restart",
    "all members repaired",
    "quorum of disks lost",
];

/// The state of the disk-fault mode.
pub(super) struct Disks {
    layout: Layout,
    /// Whether the cluster has had all its members.
    is_built: bool,
    /// The volume of each host.
    mounted: BTreeMap<u64, Volume>,
    /// The cluster in which each host last ran.
    last_clusters: BTreeMap<u64, u64>,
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
            is_built: false,
            mounted: BTreeMap::new(),
            last_clusters: BTreeMap::new(),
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

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Runs the whole simulation: builds the cluster, injects disk faults, and checks the outcome.
    pub(super) fn run_disk_faults(&mut self, fault_nanos: u64) -> Result<(), Violation> {
        self.run_leader_tasks();
        if !self.build_cluster()? {
            return self.check_outcome();
        }
        let end = self.now + fault_nanos;
        if self.disks().layout.can_spare_sole_member() && self.random.chance(400) {
            self.run_duplicate_episode()?;
        } else if self.random.chance(200) {
            self.corrupt_all_members()?;
        }
        while self.now < end {
            self.run_episode()?;
        }
        if !self.disks().layout.keeps_quorum && self.random.chance(300) {
            self.wipe_most_members()?;
        }
        self.check_outcome()
    }

    /// Wipes all members or all but one, which may be down, so that a second cluster may form.
    fn wipe_most_members(&mut self) -> Result<(), Violation> {
        let mut ids = self.in_any_order(self.hosts.keys().copied().collect());
        if let Some(id) = ids.pop_if(|_| self.random.chance(700)) {
            // Its state may be the last copy of the data.
            let fault = self
                .random
                .pick(&[DiskFault::LostLog, DiskFault::Unmounted]);
            if self.random.chance(500) {
                self.apply_disk_fault(fault, id);
            } else {
                self.stop_host(id);
            }
        }
        for id in ids {
            let fault = self
                .random
                .pick(&[DiskFault::WipedVolume, DiskFault::WipedHost]);
            self.apply_disk_fault(fault, id);
        }
        self.pass(3 * SECOND)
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
            if self.random.chance(200) {
                self.interrupt_rejoin(id)?;
            }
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

    /// Injects another disk fault at some step of a member's way back into the cluster.
    fn interrupt_rejoin(&mut self, id: u64) -> Result<(), Violation> {
        self.start(id);
        let delay = self.random.below(2 * self.election_nanos());
        self.pass(delay)?;
        let (host, members) = (&self.hosts[&id], self.checks.members());
        let is_replacement = |own| members.contains(own) && !members.votes(own);
        let what = match host.member_id() {
            _ if host.repair.is_some() => "disk fault on a repairing replica",
            _ if host.is_joining() => "disk fault on a joining replica",
            Some(own) if is_replacement(own) => "disk fault on a replacement",
            _ => return Ok(()),
        };
        let fault = self.generate_disk_fault();
        if self.inject_disk_fault(fault, id) {
            self.reach(what);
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

    /// Returns whether clients send requests to this replica. They use only the cluster under test,
    /// and in the disk-fault mode a joining replica may enter another one.
    pub(super) fn serves_clients(&self, id: u64) -> bool {
        let host = &self.hosts[&id];
        match &host.running {
            Some(running) => {
                self.disks.is_none() || running.raft().config().cluster == self.cluster
            }
            None => self.disks.is_none() && host.is_joining(),
        }
    }

    fn disks(&mut self) -> &mut Disks {
        let disks = self.disks.as_mut();
        disks.expect("the disk-fault mode should be enabled")
    }
}
