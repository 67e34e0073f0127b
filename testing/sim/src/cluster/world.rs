//! The simulated world: replicas, the network, clients and the event queue.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;

use littleraft::membership::Member;
use littleraft::raw::RawStateMachine;
use littleraft::transport::Message;

use super::bootstrap::Bootstrap;
use super::checks::Checks;
use super::clients::{Clients, max_sessions};
use super::disk::SimDisk;
use super::disk_faults::{Disks, Layout};
use super::environment::Environment;
use super::fault::{Fault, FaultState};
use super::host::Host;
use super::leader_tasks::TaskFactory;
use super::ledger::SharedLedger;
use super::network::Network;
use super::operator::Operator;
use super::queue::EventQueue;
use super::settings::ClusterSettings;
use super::simulation::Options;
use crate::clock::{MILLI, SECOND};
use crate::executor::TaskId;
use crate::journal::Journal;
use crate::random::Random;
use crate::report::Violation;

/// The time that the cluster has to recover after all faults are repaired.
const RECOVERY_NANOS: u64 = 60 * SECOND;
/// The maximum number of scheduled events. Only a message storm exceeds it.
const DUE_MAX: usize = 50_000;
const ENVIRONMENT_SEED: u64 = 0x7765_6174_6865_7221;

/// A scheduled event.
pub(super) enum SimEvent {
    Run {
        id: u64,
        start: u64,
        task: TaskId,
    },
    Wake {
        id: u64,
        start: u64,
    },
    /// A message arrives at a host, which may not be the intended one.
    Arrive(u64, Box<Message>),
    /// A host restarts, and immediately receives this message again.
    Repeat(u64, Box<Message>),
    /// A replica is notified that its messages to a peer may have been lost.
    Unreachable {
        id: u64,
        address: String,
    },
    /// A replica's transport reports that a peer has crashed.
    Crashed {
        id: u64,
        address: String,
    },
    Query,
    Fault,
    /// A fault is injected into a replica that is receiving a snapshot.
    Interrupt(u64),
    Start(u64),
    Strand(u64),
    CutOff(u64),
    /// Clients keep sending requests to this replica until the given time.
    ReadOn {
        id: u64,
        until: u64,
    },
    /// A client that was waiting for a leader sends a request.
    Rush(u64),
    Repair(u64),
    Operate,
    /// The operator checks for replicas that need help in order to join.
    Supervise,
    /// A leader that was paused during a read confirmation round resumes.
    EndOfPause(u64),
    /// Each leader runs its background tasks.
    RunLeaderTasks,
    /// The cluster is partitioned during this leader's membership change.
    TearChange(u64),
    /// The partition that was injected during a membership change ends. The fields hold the leader
    /// and its commit index from the time at which the partition started.
    EndOfTear {
        leader: u64,
        committed: u64,
    },
}

/// The user's state machine and workload.
pub(super) struct Application<'a, M> {
    pub(super) make: &'a dyn Fn(&SimDisk) -> io::Result<M>,
    pub(super) workload: &'a mut dyn FnMut(&mut Random) -> Vec<u8>,
    /// Creates the leaders' background tasks, if there are any.
    pub(super) finder: Option<TaskFactory<M>>,
    /// Compares two states, if they can be compared.
    pub(super) is_same: Option<fn(&M, &M) -> bool>,
}

pub(super) struct World<'a, M: RawStateMachine<Response: Debug>> {
    pub(super) now: u64,
    pub(super) queue: EventQueue,
    pub(super) random: Random,
    pub(super) hosts: BTreeMap<u64, Host<M>>,
    pub(super) initial_members: Vec<Member>,
    pub(super) bootstrap: Bootstrap,
    /// The id of the cluster under test, or zero until there is one.
    pub(super) cluster: u64,
    pub(super) faults: FaultState,
    pub(super) settings: ClusterSettings,
    pub(super) application: Application<'a, M>,
    pub(super) operator: Operator,
    pub(super) environment: Environment,
    pub(super) ledger: SharedLedger,
    pub(super) checks: Checks,
    pub(super) clients: Clients<M>,
    pub(super) network: Network,
    /// The state of the disk-fault mode, if it is enabled.
    pub(super) disks: Option<Disks>,
    pub(super) leaders: BTreeMap<u64, u64>,
    pub(super) journal: Journal,
    pub(super) reached: BTreeMap<&'static str, u64>,
}

impl<'a, M: RawStateMachine<Response: Debug>> World<'a, M> {
    pub(super) fn new(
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
        let layout = options
            .disks
            .then(|| Layout::generate(options.replicas, &mut random));
        let replicas = layout.map_or(replicas, Layout::initial_members);
        let mut settings = ClusterSettings::generate(seed, options.disks, &mut random);
        let max_sessions = max_sessions(&mut random);
        let ledger = SharedLedger::default();
        let initial_members = initial_members(replicas, settings.witnesses.as_mut());
        let mut environment = Environment::generate(&mut Random::new(seed ^ ENVIRONMENT_SEED));
        let mut faults = options.faults.some(&mut Random::new(!seed));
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
            application: Application {
                make,
                workload,
                finder: None,
                is_same: None,
            },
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

    /// Runs the whole simulation: the fault phase, the repairs, and the final scenarios and checks.
    pub(super) fn run(&mut self, fault_nanos: u64) -> Result<(), Violation> {
        if self.disks.is_some() {
            return self.run_disk_faults(fault_nanos);
        }
        if self.settings.drift > 0 {
            self.reach("clock drift enabled");
        }
        if self.settings.leases.is_some() {
            self.reach("lease reads enabled");
        }
        if self.faults.allows(Fault::SlowLinks) && self.random.chance(150) {
            self.slow_down_links();
        }
        self.start_all();
        self.at(50 * MILLI, SimEvent::Fault);
        self.run_leader_tasks();
        self.ledger.open().apply_errors = self.environment.apply_errors;
        while self.now < fault_nanos {
            self.step()?;
        }
        self.ledger.open().apply_errors = 0;
        (self.faults.are_active, self.network.links) = (false, None);
        self.repair_half()?;
        self.repair_all();
        self.settle()?;
        let members = self.members();
        self.commit_again(&members, "all faults were repaired")?;
        self.settle()?;
        self.wait_for_short_timeouts()?;
        self.settle()?;
        self.serve_all()?;
        self.check_timer()?;
        self.check_clock_jumps()?;
        self.settle()?;
        self.check_leader_stability()?;
        self.settle()?;
        self.check_failover()?;
        self.settle()?;
        self.replace_while_one_is_away()?;
        self.settle()?;
        self.reject_a_leftover_process()?;
        self.settle()?;
        self.overwrite_during_read()?;
        self.settle()?;
        self.read_with_half_a_quorum()?;
        self.settle()?;
        self.postpone_a_repair()?;
        self.settle()?;
        self.hang_a_disk()?;
        self.restart_corrupted();
        self.settle()?;
        self.finish_leader_tasks()?;
        self.settle()?;
        let applied = self.members_running().map(|running| running.applied());
        self.clients.check(applied.min().unwrap_or(0));
        self.check_digests();
        self.check()?;
        // Each of these scenarios leaves the cluster unfit for another one.
        match self.random.below(10) {
            0 => self.join_beside_a_fault(),
            1 => self.remove_beside_a_fault(),
            2 | 3 => self.run_on_slow_links(),
            4 => self.degrade_members(),
            5 | 6 => self.promote_during_writes(),
            _ => self.leave_one_copy(),
        }
    }

    pub(super) fn settle(&mut self) -> Result<(), Violation> {
        let until = self.now + RECOVERY_NANOS;
        while !self.is_settled() {
            self.stop_unknown_peers();
            if self.now > until {
                let unsettled = self.unsettled();
                self.violate(
                    "liveness",
                    format!("one minute after all faults were repaired, {unsettled}"),
                );
            }
            self.step()?;
        }
        Ok(())
    }

    pub(super) fn step(&mut self) -> Result<(), Violation> {
        if self.queue.iter().len() > DUE_MAX {
            self.violate(
                "no message storms",
                format!("more than {DUE_MAX} events are scheduled"),
            );
        }
        let (time, due) = self.queue.pop().expect("event queue should never be empty");
        self.now = time;
        self.clients.history.now = time;
        self.ledger.open().now = time;
        self.clients.committed = self.checks.committed();
        let Some(due) = self.unless_held_up(due) else {
            return Ok(());
        };
        self.note(&due);
        match due {
            SimEvent::Run { id, start, .. } | SimEvent::Wake { id, start }
                if !self.hosts[&id].has_process(start) => {}
            SimEvent::Run { id, task, .. } => {
                self.run_task(id, task);
                self.schedule(id);
            }
            SimEvent::Wake { id, .. } => self.wake(id),
            SimEvent::Arrive(to, message) => self.arrive(to, &message),
            SimEvent::Unreachable { id, address } => {
                self.with_process(id, |process| {
                    process.inbox.unreachable(&address, "no route")
                });
            }
            SimEvent::Crashed { id, address } => {
                self.with_process(id, |process| process.inbox.crashed(&address));
            }
            SimEvent::Repeat(to, message) => self.repeat_after_restart(to, &message),
            SimEvent::Query => self.send_request(),
            SimEvent::Fault => self.next_fault(),
            SimEvent::Interrupt(id) => self.interrupt(id),
            SimEvent::Start(id) => self.start(id),
            SimEvent::Strand(id) => self.strand(id),
            SimEvent::CutOff(id) => self.cut_off(id),
            SimEvent::ReadOn { id, until } => self.read_on(id, until),
            SimEvent::Rush(id) => self.send_request_to(id),
            SimEvent::Repair(id) => self.repair(id),
            SimEvent::Operate => self.operate(),
            SimEvent::Supervise => self.supervise(),
            SimEvent::EndOfPause(id) => self.end_of_pause(id),
            SimEvent::RunLeaderTasks => self.run_leader_tasks(),
            SimEvent::TearChange(leader) => self.tear_change(leader),
            SimEvent::EndOfTear { leader, committed } => self.end_of_tear(leader, committed),
        }
        self.clients.look();
        let mut reached = std::mem::take(&mut self.clients.reached);
        reached.append(&mut self.ledger.open().reached);
        for what in reached.into_iter().chain(self.checks.reached()) {
            self.reach(what);
        }
        self.check_errors();
        self.poll_changes();
        self.poll_repair();
        self.check_commit_pause();
        self.poll_transfers();
        self.check()
    }

    pub(super) fn check(&mut self) -> Result<(), Violation> {
        let violation = self.ledger.open().violation.take();
        violation.map_or(Ok(()), |violation| Err(self.with_context(violation)))
    }

    /// Appends the most recent events to a violation's description.
    pub(super) fn with_context(&self, Violation { invariant, what }: Violation) -> Violation {
        let what = format!(
            "{what}\n  {}",
            self.journal.recent_highlights().join("\n  ")
        );
        Violation { invariant, what }
    }

    pub(super) fn log_event(&mut self, text: String) {
        self.journal.highlight(self.now, &text);
    }

    pub(super) fn reach(&mut self, what: &'static str) {
        *self.reached.entry(what).or_default() += 1;
    }

    pub(super) fn at(&mut self, after: u64, due: SimEvent) {
        self.queue.push(self.now + after, due);
    }

    pub(super) fn violate(&self, invariant: &'static str, text: String) {
        self.ledger.open().violate(invariant, text);
    }

    pub(super) fn election_nanos(&self) -> u64 {
        self.settings.timing.election.as_nanos() as u64
    }

    pub(super) fn host(&mut self, id: u64) -> &mut Host<M> {
        self.hosts.get_mut(&id).expect("replica should exist")
    }

    /// Returns the replicas that are waiting to enter a cluster.
    pub(super) fn joiners(&self) -> impl Iterator<Item = u64> {
        let hosts = self.hosts.iter();
        hosts
            .filter(|(_, host)| host.is_joining())
            .map(|(id, _)| *id)
    }

    pub(super) fn running(&self) -> impl Iterator<Item = u64> {
        let hosts = self.hosts.iter();
        hosts
            .filter(|(_, host)| host.running.is_some())
            .map(|(id, _)| *id)
    }
}

/// Returns the initial members, at most half of which are witnesses.
fn initial_members(replicas: u64, witnesses: Option<&mut Random>) -> Vec<Member> {
    let count = witnesses.map_or(0, |random| {
        random.between(replicas.min(2) - 1, replicas / 2)
    });
    let one = |id| {
        if id > replicas - count {
            Member::witness(id, address(id))
        } else {
            Member::voter(id, address(id))
        }
    };
    (1..=replicas).map(one).collect()
}

pub(super) fn address(id: u64) -> String {
    format!("replica {id}")
}
