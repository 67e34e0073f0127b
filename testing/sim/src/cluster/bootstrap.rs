//! The ways in which the initial members create a cluster. Replica 1 is always the founder.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use littleraft::raw::{Kind, RawStateMachine};
use littleraft_tools::recover::RecoveryEnv;
use littleraft_tools::restore::{Restoration, restore_cluster_in};

use super::checks::Checks;
use super::disk::{LOG_DIR, SimDisk};
use super::fault::Fault;
use super::probe::Probe;
use super::process::each;
use super::setup::{Mode, TOKEN};
use super::world::{SimEvent, World};
use crate::clock::MILLI;
use crate::random::Random;

/// The source of the initial members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Members {
    #[default]
    Configured,
    /// The replicas are idle, and the operator initializes any of them.
    Initialized,
    /// Some of the replicas call `initialize` at every start.
    AlwaysInitialized,
}

/// The state with which the cluster starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum InitialState {
    #[default]
    Empty,
    Imported,
    RestoredOnAll,
    RestoredOnFounder,
}

/// How a cluster is bootstrapped, and what the checks have observed.
#[derive(Default)]
pub(super) struct Bootstrap {
    pub(super) members: Members,
    pub(super) state: InitialState,
    /// The command whose effect is in an imported or restored state.
    pub(super) command: Vec<u8>,
    /// Whether the operator has removed the import from the replicas' settings.
    pub(super) is_import_disabled: bool,
    /// The replica that the operator has last initialized.
    initialized: u64,
    /// The replies that report no cluster, by their sender and the process that they answer. The
    /// value is whether the sender had a state.
    pub(super) empty_replies: BTreeMap<(u64, u64), bool>,
    /// The checks of each cluster, until the first commit selects the cluster under test.
    pub(super) candidates: BTreeMap<u64, Checks>,
    /// The clusters that have committed an entry.
    pub(super) committed: BTreeSet<u64>,
    /// The hosts that have lost a log.
    pub(super) wiped: BTreeSet<u64>,
}

impl Bootstrap {
    pub(super) fn generate(may_have_state: bool, random: &mut Random) -> Self {
        use InitialState::{Empty, Imported, RestoredOnAll, RestoredOnFounder};
        use Members::{AlwaysInitialized, Configured, Initialized};
        let state = random.pick(&[Empty, Empty, Imported, RestoredOnAll, RestoredOnFounder]);
        Self {
            members: random.pick(&[Configured, Initialized, AlwaysInitialized]),
            state: if may_have_state { state } else { Empty },
            ..Self::default()
        }
    }

    pub(super) fn is_restored(&self) -> bool {
        use InitialState::{RestoredOnAll, RestoredOnFounder};
        matches!(self.state, RestoredOnAll | RestoredOnFounder)
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Configures the initial members, whose disks must be empty, and starts them.
    pub(super) fn start_initial_members(&mut self) {
        self.create_initial_state();
        let count = self.initial_members.len() as u64;
        let caller = self.random.between(1, count);
        for id in 1..=count {
            let (members, also_calls) = (self.bootstrap.members, self.random.chance(500));
            let setup = &mut self.host(id).setup;
            setup.initializes =
                members == Members::AlwaysInitialized && (id == caller || also_calls);
            setup.mode = match members {
                Members::Configured => Mode::Bootstrap,
                Members::Initialized | Members::AlwaysInitialized => Mode::Idle,
            };
            let after = self.environment.some(&mut self.random, 0, 20 * MILLI);
            self.at(after, SimEvent::Start(id));
        }
    }

    /// Returns whether the replica is configured to import the founder's state.
    pub(super) fn imports(&self, id: u64) -> bool {
        self.bootstrap.state == InitialState::Imported
            && !self.bootstrap.is_import_disabled
            && id <= self.initial_members.len() as u64
    }

    /// Gives an idle replica the initial members.
    pub(super) fn initialize(&mut self, id: u64) {
        if self.hosts[&id].running.is_none() {
            let members = self.initial_addresses();
            self.with_process(id, |process| {
                drop(each!(&process.replica, replica => replica.initialize(members)))
            });
        }
    }

    /// Initializes any member until there is a cluster, because a restart forgets the members.
    pub(super) fn initialize_any(&mut self) {
        if self.bootstrap.members == Members::Initialized && self.cluster == 0 {
            let id = self.random.between(1, self.initial_members.len() as u64);
            self.bootstrap.initialized = id;
            self.initialize(id);
        }
    }

    /// Records the coverage points of a bootstrap.
    pub(super) fn note_bootstrap(&mut self) {
        let has_several = self.initial_members.len() > 1;
        let what = match (self.bootstrap.state, self.bootstrap.members) {
            (InitialState::RestoredOnAll, _) => "cluster restored on all members",
            (InitialState::RestoredOnFounder, _) => "cluster restored on the founder only",
            (InitialState::Imported, _) => "cluster imported with several members",
            (_, Members::Configured) => "cluster bootstrapped from configured members",
            (_, Members::AlwaysInitialized) => "cluster initialized at every start",
            _ if self.bootstrap.initialized == 1 => "cluster initialized on the founder",
            _ => "cluster initialized on another member",
        };
        if has_several {
            self.reach(what);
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
        let cannot_restore = self.settings.stored_every == 0 || has_witness;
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
                (1..=self.initial_members.len() as u64).for_each(|id| self.restore(id, backup));
            }
            InitialState::RestoredOnFounder => self.restore(1, backup),
            _ if self.settings.stored_every == 0 => {}
            _ => self
                .preloaded(1)
                .store_unreplicated()
                .expect("disk should work"),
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
        let members = self.initial_members.iter();
        let members = members.map(|member| (member.id, &member.address));
        let restoration = Restoration::new(id, members, backup).cluster_token(TOKEN);
        let (mut machine, (position, library)) = (self.preloaded(id), restoration.machine_at());
        let stored = Probe::commit(&mut machine, position, &library);
        stored
            .and_then(|()| Probe::sync(&mut machine))
            .expect("disk should work");
        let disk = &self.hosts[&id].disk;
        let env = RecoveryEnv {
            disk: Arc::new(disk.clone()),
            wall: self.now,
            random: self.random.next() | 1,
        };
        // A restore creates the directory, so the volume can only be mounted afterward.
        let is_mounted = disk.is_mounted();
        disk.set_mounted(false);
        restore_cluster_in(&env, LOG_DIR.as_ref(), &restoration).expect("restore should succeed");
        disk.set_mounted(is_mounted);
    }
}
