//! The simulated world: replicas, the network, clients and the event queue.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;

use littleraft::config::Timing;
use littleraft::membership::Member;
use littleraft::raw::RawStateMachine;
use littleraft::transport::Message;
use littleraft_core::{Input, Leases, MemberId};
use littleraft_engine::EngineInput;

use super::bootstrap::Bootstrap;
use super::checks::Checks;
use super::clients::{Clients, max_sessions};
use super::conditions::Change;
use super::disk::SimDisk;
use super::disk_faults::{Disks, Layout};
use super::environment::{Environment, generate_timing};
use super::fault::{Fault, Faults};
use super::host::Host;
use super::leader_tasks::TaskFactory;
use super::ledger::SharedLedger;
use super::links::Links;
use super::lost_data::DataLoss;
use super::network::Network;
use super::replica::Part;
use super::simulation::Options;
use super::transfers::Transfer;
use crate::clock::{MILLI, SECOND, generate_drift, leases};
use crate::journal::Journal;
use crate::random::Random;
use crate::report::Violation;

/// The time that the cluster has to recover after all faults are repaired.
const RECOVERY_NANOS: u64 = 60 * SECOND;
const EVENTS_SHOWN: usize = 60;
/// The maximum number of scheduled events. Only a message storm exceeds it.
const DUE_MAX: usize = 50_000;
/// The possible values for the number of entries between snapshots.
pub(super) const SNAPSHOT_ENTRIES: [u64; 5] = [3, 10, 30, 100, 200];
const WITNESSES_SEED: u64 = 0x7769_746e_6573_7365;
const ENVIRONMENT_SEED: u64 = 0x7765_6174_6865_7221;

/// A scheduled event.
pub(super) enum SimEvent {
    Run {
        id: u64,
        start: u64,
        part: Part,
    },
    Wake {
        id: u64,
        start: u64,
    },
    /// A message arrives at a host, which may not be the intended one.
    Arrive(u64, Box<Message>),
    /// A replica is notified that its messages to a peer may have been lost.
    Unreachable {
        id: u64,
        peer: MemberId,
    },
    /// A replica's transport reports that a peer has crashed.
    Crashed {
        id: u64,
        peer: MemberId,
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
    /// A replica shuts down gracefully, unless this incarnation has already stopped.
    Stop {
        id: u64,
        start: u64,
    },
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

pub(super) struct World<'a, M: RawStateMachine<Response: Debug>> {
    pub(super) now: u64,
    pub(super) count: u64,
    pub(super) due: BTreeMap<(u64, u64), SimEvent>,
    pub(super) random: Random,
    pub(super) make: &'a dyn Fn(&SimDisk) -> io::Result<M>,
    pub(super) workload: &'a mut dyn FnMut(&mut Random) -> Vec<u8>,
    pub(super) hosts: BTreeMap<u64, Host<M>>,
    pub(super) initial_members: Vec<Member>,
    pub(super) bootstrap: Bootstrap,
    /// The id of the cluster under test, or zero until there is one.
    pub(super) cluster: u64,
    pub(super) faults: Faults,
    pub(super) environment: Environment,
    /// The partitioned links, as (from, to).
    pub(super) cut: BTreeSet<(u64, u64)>,
    /// Set while the network is slow.
    pub(super) links: Option<Links>,
    pub(super) ledger: SharedLedger,
    pub(super) checks: Checks,
    pub(super) clients: Clients<M>,
    pub(super) changes: Vec<Change>,
    /// The new replicas that are adding themselves, and when the operator restarts each one.
    pub(super) joins: BTreeMap<u64, u64>,
    pub(super) network: Network,
    pub(super) transfers: Vec<Transfer>,
    /// Creates the leaders' background tasks, if there are any.
    pub(super) finder: Option<TaskFactory<M>>,
    /// Compares two states, if they can be compared.
    pub(super) is_same: Option<fn(&M, &M) -> bool>,
    /// The membership versions for which a conditional change has succeeded.
    pub(super) changed: BTreeSet<u64>,
    pub(super) last_change: u64,
    /// The latest joint membership version for which a partition was scheduled.
    pub(super) endangered_change: u64,
    pub(super) data_loss: Option<DataLoss>,
    /// The state of the disk-fault mode, if it is enabled.
    pub(super) disks: Option<Disks>,
    /// The replicas that received a forged removal notice.
    pub(super) got_forged_removal: BTreeSet<u64>,
    pub(super) leaders: BTreeMap<u64, u64>,
    /// The random number generator that selects witnesses, if the run has any.
    pub(super) witnesses: Option<Random>,
    /// How often durable state machines persist their state. See [`Setup`].
    pub(super) stored_every: u64,
    pub(super) stores_commands: bool,
    pub(super) timing: Timing,
    /// The maximum clock drift, in parts per million. If leases are enabled, they are configured to
    /// tolerate this drift.
    pub(super) drift: u64,
    pub(super) leases: Option<Leases>,
    /// The number of entries between snapshots. If `None`, each replica uses its own random value.
    pub(super) snapshot_entries: Option<u64>,
    /// Until this time, each new leader is partitioned soon after its election.
    pub(super) strand_until: u64,
    /// The arrival time of the last message on each link, tracked after the fault phase.
    pub(super) arrivals: BTreeMap<(u64, u64), u64>,
    pub(super) injects_faults: bool,
    pub(super) journal: Journal,
    pub(super) recent_events: Vec<String>,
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
        let stored_every = random.pick(&[0, 0, 0, 1, 10][2 * usize::from(options.disks)..]);
        let stores_commands = stored_every > 0 && random.chance(300);
        let snapshot_entries = random.chance(500).then(|| random.pick(&SNAPSHOT_ENTRIES));
        let timing = generate_timing(&mut random);
        let drift = generate_drift(&mut random);
        let leases = random.chance(300).then(|| leases(drift));
        let max_sessions = max_sessions(&mut random);
        let ledger = SharedLedger::default();
        // Use a separate random number generator for witnesses, so that selecting them does not
        // change the random sequence of runs that have no witnesses.
        let mut other = Random::new(seed ^ WITNESSES_SEED);
        let mut witnesses = other.chance(250).then_some(other);
        let initial_members = initial_members(replicas, witnesses.as_mut());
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
            count: 0,
            due: BTreeMap::new(),
            random,
            make,
            workload,
            hosts: BTreeMap::new(),
            initial_members,
            faults,
            environment,
            cut: BTreeSet::new(),
            links: None,
            clients: Clients::new(ledger.clone(), max_sessions),
            ledger,
            checks: Checks::new(options.disks),
            changes: Vec::new(),
            joins: BTreeMap::new(),
            network: Network::default(),
            transfers: Vec::new(),
            finder: None,
            is_same: None,
            changed: BTreeSet::new(),
            last_change: 0,
            endangered_change: 0,
            data_loss: None,
            disks: layout.map(Disks::new),
            got_forged_removal: BTreeSet::new(),
            leaders: BTreeMap::new(),
            witnesses,
            stored_every,
            stores_commands,
            timing,
            drift,
            leases,
            snapshot_entries,
            strand_until: 0,
            arrivals: BTreeMap::new(),
            injects_faults: true,
            journal: Journal::new(options.trace),
            recent_events: Vec::new(),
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
        if self.drift > 0 {
            self.reach("clock drift enabled");
        }
        if self.leases.is_some() {
            self.reach("lease reads enabled");
        }
        if self.faults.allows(Fault::SlowLinks) && self.random.chance(150) {
            self.slow_down_links();
        }
        self.start_all();
        self.at(50 * MILLI, SimEvent::Fault);
        self.run_leader_tasks();
        while self.now < fault_nanos {
            self.step()?;
        }
        (self.injects_faults, self.links) = (false, None);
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
        if self.due.len() > DUE_MAX {
            self.violate(
                "no message storms",
                format!("more than {DUE_MAX} events are scheduled"),
            );
        }
        let ((time, _), due) = self
            .due
            .pop_first()
            .expect("event queue should never be empty");
        self.now = time;
        self.clients.history.now = time;
        self.ledger.open().now = time;
        self.clients.committed = self.checks.committed();
        let Some(due) = self.unless_held_up(due) else {
            return Ok(());
        };
        self.note(&due);
        match due {
            SimEvent::Run { id, start, part } => self.run_part(id, start, part),
            SimEvent::Wake { id, start } => {
                if let Some(host) = self.host_of(id, start) {
                    host.next_deadline = None;
                    self.wake(id);
                }
            }
            SimEvent::Arrive(to, message) => self.arrive(to, &message),
            SimEvent::Unreachable { id, peer } => {
                let input = Input::Unreachable(peer);
                self.give(id, EngineInput::Raft(input));
            }
            SimEvent::Crashed { id, peer } => {
                self.give(id, EngineInput::Raft(Input::Crashed(peer)))
            }
            SimEvent::Query => self.send_request(),
            SimEvent::Fault => self.next_fault(),
            SimEvent::Interrupt(id) => self.interrupt(id),
            SimEvent::Start(id) => self.start(id),
            SimEvent::Strand(id) => self.strand(id),
            SimEvent::CutOff(id) => self.cut_off(id),
            SimEvent::ReadOn { id, until } => self.read_on(id, until),
            SimEvent::Rush(id) => self.send_request_to(id),
            SimEvent::Repair(id) => self.repair(id),
            SimEvent::Stop { id, start } => self.stop(id, start),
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
        let from = self.recent_events.len().saturating_sub(EVENTS_SHOWN);
        let what = format!("{what}\n  {}", self.recent_events[from..].join("\n  "));
        Violation { invariant, what }
    }

    pub(super) fn log_event(&mut self, text: String) {
        let millis = self.now / MILLI;
        self.journal.note(self.now, format_args!("{text}"));
        self.recent_events.push(format!("{millis:>6} ms  {text}"));
    }

    pub(super) fn reach(&mut self, what: &'static str) {
        *self.reached.entry(what).or_default() += 1;
    }

    pub(super) fn at(&mut self, after: u64, due: SimEvent) {
        self.count += 1;
        self.due.insert((self.now + after, self.count), due);
    }

    pub(super) fn violate(&self, invariant: &'static str, text: String) {
        self.ledger.open().violate(invariant, text);
    }

    pub(super) fn election_nanos(&self) -> u64 {
        self.timing.election.as_nanos() as u64
    }

    pub(super) fn host(&mut self, id: u64) -> &mut Host<M> {
        self.hosts.get_mut(&id).expect("replica should exist")
    }

    fn host_of(&mut self, id: u64, start: u64) -> Option<&mut Host<M>> {
        let host = self.hosts.get_mut(&id)?;
        (host.start == start).then_some(host)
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
