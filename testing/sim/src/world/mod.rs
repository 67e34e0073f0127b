//! The simulated cluster: its hosts, their processes and the network between them.
//!
//! [`World`] runs the replicas and checks what they do. Its methods return without advancing the
//! time. The `driver` advances it, and the `actors`, the `injection` of faults and the `scenarios`
//! decide what happens next.

mod bootstrap;
mod bootstrap_checks;
pub(crate) mod cluster;
mod data_loss;
mod delivery;
mod faults;
mod hosts;
mod repair;
mod requests;
mod scheduling;
mod startup;
mod steps;
mod stops;
mod triggers;
mod volumes;

use std::collections::BTreeMap;
use std::io;

use littleraft_core::Member;
use littleraft_testing::internal::disk::SimDisk;
use littleraft_testing::internal::network::Network;
use littleraft_testing::internal::random::Random;

use crate::addresses::{Addresses, address};
use crate::bootstrap::Bootstrap;
use crate::checks::Checks;
use crate::clients::{Clients, max_sessions};
use crate::events::{EventQueue, SimEvent};
use crate::fault::{Fault, FaultState};
use crate::host::Host;
use crate::host::leader_tasks::TaskFactory;
use crate::journal::Journal;
use crate::operator::Operator;
use crate::report::{Violation, ensure};
use crate::settings::environment::Environment;
use crate::settings::{ClusterSettings, Options};
use crate::slow_links::Links;
use crate::state_machine::Simulated;
use crate::state_machine::ledger::SharedLedger;
use crate::volumes::Disks;
use crate::volumes::layout::Layout;

const ENVIRONMENT_SEED: u64 = 0x7765_6174_6865_7221;

/// The user's state machine and workload.
pub(crate) struct Application<'a, M> {
    pub(crate) make: &'a dyn Fn(&SimDisk) -> io::Result<M>,
    pub(crate) workload: &'a mut dyn FnMut(&mut Random) -> Vec<u8>,
    /// Creates the leaders' background tasks, if there are any.
    pub(crate) leader_tasks: Option<TaskFactory<M>>,
}

pub(crate) struct World<'a, M: Simulated> {
    pub(crate) now: u64,
    pub(crate) queue: EventQueue,
    pub(crate) random: Random,
    pub(crate) hosts: BTreeMap<u64, Host<M>>,
    pub(crate) initial_members: Vec<Member>,
    pub(crate) bootstrap: Bootstrap,
    /// The id of the cluster under test, or zero until there is one.
    pub(crate) cluster: u64,
    pub(crate) faults: FaultState,
    pub(crate) settings: ClusterSettings,
    pub(crate) application: Application<'a, M>,
    pub(crate) operator: Operator,
    pub(crate) environment: Environment,
    pub(crate) ledger: SharedLedger,
    pub(crate) checks: Checks,
    pub(crate) clients: Clients<M>,
    pub(crate) network: Network,
    pub(crate) addresses: Addresses,
    /// Set while the network is slow.
    pub(crate) slow_links: Option<Links>,
    /// The state of the disk-fault mode, if it is enabled.
    pub(crate) disks: Option<Disks>,
    /// The leader of each term.
    pub(crate) leaders: BTreeMap<u64, u64>,
    pub(crate) journal: Journal,
    pub(crate) reached: BTreeMap<&'static str, u64>,
}

impl<'a, M: Simulated> World<'a, M> {
    pub(crate) fn new(
        seed: u64,
        options: &Options,
        make: &'a dyn Fn(&SimDisk) -> io::Result<M>,
        workload: &'a mut dyn FnMut(&mut Random) -> Vec<u8>,
    ) -> Self {
        let mut random = Random::new(seed);
        let replicas = match options.replicas {
            None => random.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 7]),
            Some((low, high)) => random.between(low, high),
        };
        let layout = options.disks.then(|| Layout::generate(options.replicas, &mut random));
        let replicas = layout.map_or(replicas, Layout::initial_members);
        let mut settings = ClusterSettings::generate(seed, options.disks, &mut random);
        let max_sessions = max_sessions(&mut random);
        let ledger = SharedLedger::default();
        let initial_members = initial_members(replicas, settings.witnesses.as_mut());
        let mut environment = Environment::generate(&mut Random::new(seed ^ ENVIRONMENT_SEED));
        let mut faults = options.faults.random_subset(&mut Random::new(!seed));
        if environment.is_symmetric {
            faults.0.retain(|fault| *fault == Fault::AllLosePower);
        }
        if options.disks {
            // Any other fault would be a legitimate reason for commits to pause.
            faults.0.retain(|fault| *fault == Fault::PowerCut);
            environment = environment.calm();
        }
        let has_state = options.disks || faults.allows(Fault::InitialState);
        let bootstrap = Bootstrap::generate(has_state, &mut random);
        let mut world = Self {
            bootstrap,
            cluster: 0,
            now: 0,
            queue: EventQueue::default(),
            random,
            application: Application { make, workload, leader_tasks: None },
            hosts: BTreeMap::new(),
            initial_members,
            faults: FaultState::new(faults),
            environment,
            settings,
            clients: Clients::new(ledger.clone(), max_sessions),
            ledger,
            checks: Checks::new(options.disks),
            operator: Operator::default(),
            network: Network::default(),
            addresses: Addresses::default(),
            slow_links: None,
            disks: layout.map(Disks::new),
            leaders: BTreeMap::new(),
            journal: Journal::new(options.trace),
            reached: BTreeMap::new(),
        };
        for id in 1..=replicas {
            world.add_replica(id, world.initial_members[id as usize - 1].witness);
        }
        world
    }

    /// Returns the violation that has been recorded since the last call, if any.
    pub(crate) fn check(&mut self) -> Result<(), Violation> {
        let violation = self.ledger.lock().violation.take();
        violation.map_or(Ok(()), |violation| Err(self.with_context(violation)))
    }

    pub(crate) fn ensure(
        &self,
        holds: bool,
        invariant: &'static str,
        description: impl FnOnce() -> String,
    ) -> Result<(), Violation> {
        ensure(holds, invariant, description).map_err(|violation| self.with_context(violation))
    }

    /// Appends the most recent events to a violation's description.
    pub(crate) fn with_context(
        &self,
        Violation { invariant, description }: Violation,
    ) -> Violation {
        let description =
            format!("{description}\n  {}", self.journal.recent_highlights().join("\n  "));
        Violation { invariant, description }
    }

    pub(crate) fn log_event(&mut self, text: String) {
        self.journal.highlight(self.now, &text);
    }

    /// Counts a coverage point.
    pub(crate) fn reach(&mut self, point: &'static str) {
        *self.reached.entry(point).or_default() += 1;
    }

    /// Schedules an event `after` this many nanoseconds.
    pub(crate) fn enqueue(&mut self, after: u64, event: SimEvent) {
        self.queue.push(self.now + after, event);
    }

    pub(crate) fn violate(&self, invariant: &'static str, text: String) {
        self.ledger.lock().violate(invariant, text);
    }

    pub(crate) fn election_nanos(&self) -> u64 {
        self.settings.timing.election.as_nanos() as u64
    }

    pub(crate) fn shuffle(&mut self, mut ids: Vec<u64>) -> Vec<u64> {
        ids.sort_by_cached_key(|_| self.random.next());
        ids
    }
}

/// Returns the initial members, at most half of which are witnesses.
fn initial_members(replicas: u64, witnesses: Option<&mut Random>) -> Vec<Member> {
    let count = witnesses.map_or(0, |random| random.between(replicas.min(2) - 1, replicas / 2));
    let member = |id| {
        if id > replicas - count {
            Member::witness(id, address(id))
        } else {
            Member::voter(id, address(id))
        }
    };
    (1..=replicas).map(member).collect()
}
