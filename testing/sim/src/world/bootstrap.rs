//! Starts the initial members, possibly with an imported or restored state.

use std::sync::Arc;

use crate::host::system_time;
use littleraft::raw::Kind;
use littleraft_admin::offline::Restoration;
use littleraft_admin::offline::internal::RecoveryEnv;
use littleraft_admin::offline::internal::restore_cluster_in;
use littleraft_testing::internal::disk::{LOG_DIR, SimDisk};

use super::World;
use crate::bootstrap::{InitialState, Members};
use crate::clock::MILLI;
use crate::events::SimEvent;
use crate::fault::Fault;
use crate::host::process::each;
use crate::settings::setup::{Mode, TOKEN};
use crate::state_machine::Simulated;
use crate::state_machine::probe::Probe;

impl<M: Simulated> World<'_, M> {
    /// Configures the initial members, whose disks must be empty, and starts them.
    pub(crate) fn start_initial_members(&mut self) {
        self.create_initial_state();
        let count = self.initial_members.len() as u64;
        let caller = self.random.between(1, count);
        for id in 1..=count {
            let members = self.bootstrap.members;
            let also_calls = self.random.chance_permille(500);
            let setup = &mut self.host(id).setup;
            setup.initializes =
                members == Members::AlwaysInitialized && (id == caller || also_calls);
            setup.mode = match members {
                Members::Configured => Mode::Bootstrap,
                Members::Initialized | Members::AlwaysInitialized => Mode::Idle,
            };
            let after = self.environment.delay(&mut self.random, 0, 20 * MILLI);
            self.enqueue(after, SimEvent::Start(id));
        }
    }

    /// Returns whether the replica is configured to import the founder's state.
    pub(crate) fn imports(&self, id: u64) -> bool {
        self.bootstrap.state == InitialState::Imported
            && !self.bootstrap.is_import_disabled
            && id <= self.initial_members.len() as u64
    }

    /// Gives an idle replica the initial members.
    pub(crate) fn initialize(&mut self, id: u64) {
        if self.hosts[&id].running.is_none() {
            let members = self.initial_addresses();
            self.with_process(id, |process| {
                drop(each!(&process.replica, replica => replica.initialize(members)))
            });
        }
    }

    /// Records the coverage points of a bootstrap.
    pub(super) fn record_bootstrap(&mut self) {
        let has_several = self.initial_members.len() > 1;
        let point = match (self.bootstrap.state, self.bootstrap.members) {
            (InitialState::RestoredOnAll, _) => "cluster restored on all members",
            (InitialState::RestoredOnFounder, _) => "cluster restored on the founder only",
            (InitialState::Imported, _) => "cluster imported with several members",
            (_, Members::Configured) => "cluster bootstrapped from configured members",
            (_, Members::AlwaysInitialized) => "cluster initialized at every start",
            _ if self.bootstrap.initialized == 1 => "cluster initialized on the founder",
            _ => "cluster initialized on another member",
        };
        if has_several {
            self.reach(point);
        }
    }

    /// Writes the state to import or restore. The simulator can only create one for a state machine
    /// that it persists itself, or import one that is in memory.
    fn create_initial_state(&mut self) {
        if self.bootstrap.state == InitialState::Empty {
            return;
        }
        let machine = (self.application.make)(&SimDisk::default()).expect("state should be empty");
        let has_witness = self.initial_members.iter().any(|member| member.witness);
        let cannot_restore = self.settings.store_interval == 0 || has_witness;
        if M::Kind::last_persisted(&machine).is_some()
            || self.bootstrap.is_restored() && cannot_restore
        {
            self.bootstrap.state = InitialState::Empty;
            return;
        }
        if self.disks.is_none() {
            self.reach(Fault::InitialState.name());
        }
        self.log_event(format!("the initial state is {:?}", self.bootstrap.state));
        self.bootstrap.command = (self.application.workload)(&mut self.random);
        let backup = self.random.next();
        match self.bootstrap.state {
            InitialState::RestoredOnAll => {
                for id in 1..=self.initial_members.len() as u64 {
                    self.restore(id, backup);
                }
            }
            InitialState::RestoredOnFounder => self.restore(1, backup),
            _ if self.settings.store_interval == 0 => {}
            _ => self.preloaded(1).store_unreplicated().expect("disk should work"),
        }
    }

    fn preloaded(&self, id: u64) -> Probe<M> {
        let mut machine = self.machine(id).expect("state should be empty");
        let applied = machine.preload(&self.bootstrap.command);
        applied.expect("command should be applied");
        machine
    }

    /// Creates a member's directory with the library's restore code.
    fn restore(&mut self, id: u64, backup: u64) {
        let members = self.initial_members.iter().map(|member| (member.id, &member.address));
        let restoration = Restoration::new(id, members, backup).cluster_token(TOKEN);
        let mut machine = self.preloaded(id);
        let (position, library) = restoration.machine_at();
        let stored = Probe::commit(&mut machine, position, &library);
        stored.and_then(|()| Probe::sync(&mut machine)).expect("disk should work");
        let disk = &self.hosts[&id].disk;
        let env = RecoveryEnv {
            disk: Arc::new(disk.clone()),
            wall: system_time(self.now),
            random: self.random.next() | 1,
        };
        // A restore creates the directory, so the volume can only be mounted afterward.
        let is_mounted = disk.is_mounted();
        disk.set_mounted(false);
        restore_cluster_in(&env, LOG_DIR.as_ref(), &restoration).expect("restore should succeed");
        disk.set_mounted(is_mounted);
    }
}
