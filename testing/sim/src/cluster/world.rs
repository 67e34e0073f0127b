//! The simulated world: replicas, the network, clients and the event queue.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::time::Duration;

use little_raft::cluster::{Member, Message, ReplicaId};
use little_raft::config::Timing;
use little_raft::error::StopReason;
use little_raft::internals::{
    Corruption, ForeignPeers, Job, MemberFileWriter, NodeInput, cluster_id,
};
use little_raft::raw::RawStateMachine;
use little_raft::status::State;
use little_raft::storage::Identity;
use little_raft_core::message::Body;
use little_raft_core::{Entry, Input, Leases, Now};
use little_raft_engine::{ApplierConfig, EngineConfig, EngineInput};
use little_raft_tools::record::playback::{self, Record};

use super::any_replica::AnyReplica;
use super::calls::Call;
use super::checks::{Checks, Durable, Step};
use super::clients::{Clients, sessions_max};
use super::cloned_replica::ClonedReplica;
use super::conditions::Change;
use super::disk::SimDisk;
use super::disk_faults::{Disks, Layout, may_be_foreign};
use super::environment::{Environment, generate_timing};
use super::fault::{Fault, Faults};
use super::leader_tasks::TaskFactory;
use super::ledger::SharedLedger;
use super::links::Links;
use super::lost_data::DataLoss;
use super::network::{Joining, Network};
use super::node::AnyNode;
use super::node::TOKEN;
use super::probe::Probe;
use super::repair::Repair;
use super::replica::{Part, Setup};
use super::simulation::Options;
use super::stall::Stall;
use super::transfers::Transfer;
use super::upgrade::Binary;
use crate::clock::{Clock, MICRO, MILLI, SECOND, generate_drift, leases};
use crate::journal::Journal;
use crate::random::Random;
use crate::report::Violation;

/// The time that the cluster has to recover after all faults are repaired.
const RECOVERY_NANOS: u64 = 60 * SECOND;
const EVENTS_SHOWN: usize = 60;
/// The maximum number of scheduled events. Only a message storm exceeds it.
const DUE_MAX: usize = 50_000;
/// The possible values for the number of entries between snapshots.
const SNAPSHOT_ENTRIES: [u64; 5] = [3, 10, 30, 100, 200];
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
        peer: u64,
    },
    /// A replica's transport reports that a peer has crashed.
    Crashed {
        id: u64,
        peer: u64,
    },
    Query,
    Fault,
    /// A fault is injected into a replica that is receiving a snapshot.
    Interrupt(u64),
    Start(u64),
    /// A stopped member makes the next attempt at its repair.
    AttemptRepair {
        id: u64,
        start: u64,
    },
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
    /// A leader that was paused during a read confirmation round resumes.
    EndOfPause(u64),
    /// Each leader runs its background tasks.
    RunLeaderTasks,
    /// The next replica of a rolling upgrade restarts.
    Upgrade,
    /// The clone of a replica runs its timers.
    RunClone,
    /// The cluster is partitioned during this leader's membership change.
    TearChange(u64),
    /// The partition that was injected during a membership change ends. The fields hold the leader
    /// and its commit index from the time at which the partition started.
    EndOfTear {
        leader: u64,
        committed: u64,
    },
}

/// The host of a replica. Its disk outlives the replica's process.
pub(super) struct Host<M: RawStateMachine<Response: Debug>> {
    pub(super) disk: SimDisk,
    /// The log that must be on its disk.
    pub(super) durable: Durable,
    pub(super) setup: Setup,
    pub(super) binary: Binary,
    pub(super) running: Option<AnyReplica<M>>,
    /// The repair in progress, during which the replica is not running.
    pub(super) repair: Option<Repair>,
    pub(super) member_file: Option<MemberFileWriter>,
    /// The members of other clusters that have pinged this process.
    pub(super) foreign_peers: ForeignPeers,
    pub(super) node: Option<AnyNode<M>>,
    /// The incarnation number. Events for earlier incarnations are ignored.
    pub(super) start: u64,
    pub(super) busy: BTreeSet<Part>,
    pub(super) wake_at: Option<u64>,
    pub(super) clock: Clock,
    /// The offset of its wall clock from the simulated time.
    pub(super) wall_offset: u64,
    /// The latest read confirmation round that it has started.
    pub(super) read_round: u64,
    pub(super) is_slow: bool,
    /// Whether messages to it are delayed.
    pub(super) is_far: bool,
    pub(super) stall: Stall,
    pub(super) is_gone: bool,
    /// The arrival time of the last message.
    pub(super) received_at: u64,
    /// The error with which the replica last stopped.
    pub(super) last_error: String,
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
    /// The ID of the cluster that new replicas join.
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
    pub(super) joins: Vec<Joining>,
    pub(super) network: Network,
    pub(super) transfers: Vec<Transfer>,
    /// Creates the leaders' background tasks, if there are any.
    pub(super) finder: Option<TaskFactory<M>>,
    /// The membership versions for which a conditional change has succeeded.
    pub(super) changed: BTreeSet<u64>,
    pub(super) last_change: u64,
    /// The latest joint membership version for which a partition was scheduled.
    pub(super) endangered_change: u64,
    pub(super) data_loss: Option<DataLoss>,
    /// The state of the disk-fault mode, if it is enabled.
    pub(super) disks: Option<Disks>,
    pub(super) cloned: Option<ClonedReplica<M>>,
    /// The replicas that received a forged removal notice.
    pub(super) got_forged_removal: BTreeSet<u64>,
    pub(super) leaders: BTreeMap<u64, u64>,
    /// The random number generator that selects witnesses, if the run has any.
    pub(super) witnesses: Option<Random>,
    /// The replicas' flight recordings, if enabled.
    pub(super) records: BTreeMap<u64, Record>,
    is_recorded: bool,
    /// Whether the run includes a rolling upgrade.
    pub(super) upgrades: bool,
    /// A replica that keeps the old binary until all other replicas are upgraded and all faults
    /// have ended.
    pub(super) holdout: Option<u64>,
    /// How often durable state machines persist their state. See [`Setup`].
    stored_every: u64,
    pub(super) timing: Timing,
    /// The maximum clock drift, in parts per million. If leases are enabled, they are configured to
    /// tolerate this drift.
    drift: u64,
    pub(super) leases: Option<Leases>,
    /// The number of entries between snapshots. If `None`, each replica uses its own random value.
    snapshot_entries: Option<u64>,
    /// Until this time, each new leader is partitioned soon after its election.
    pub(super) strand_until: u64,
    /// The arrival time of the last message on each link, tracked after the fault phase.
    arrivals: BTreeMap<(u64, u64), u64>,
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
        let snapshot_entries = random.chance(500).then(|| random.pick(&SNAPSHOT_ENTRIES));
        let timing = generate_timing(&mut random);
        let drift = generate_drift(&mut random);
        let leases = random.chance(300).then(|| leases(drift));
        let sessions_max = sessions_max(&mut random);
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
        let mut world = Self {
            cluster: cluster_id(TOKEN, &initial_members),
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
            clients: Clients::new(ledger.clone(), sessions_max, options.upgrade),
            ledger,
            checks: Checks::new(options.disks),
            changes: Vec::new(),
            joins: Vec::new(),
            network: Network::default(),
            transfers: Vec::new(),
            finder: None,
            changed: BTreeSet::new(),
            last_change: 0,
            endangered_change: 0,
            data_loss: None,
            disks: layout.map(Disks::new),
            cloned: None,
            got_forged_removal: BTreeSet::new(),
            leaders: BTreeMap::new(),
            witnesses,
            records: BTreeMap::new(),
            is_recorded: options.record,
            upgrades: options.upgrade,
            holdout: seed.is_multiple_of(2).then_some(1),
            stored_every,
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
            let initial_members = world.initial_members.clone();
            let is_witness = initial_members[id as usize - 1].witness;
            world.add_replica(id, initial_members, is_witness);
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
        self.continue_upgrade();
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
        self.finish_upgrade()?;
        self.serve_all()?;
        self.check_clock_jumps()?;
        self.settle()?;
        self.check_leader_stability()?;
        self.settle()?;
        self.check_failover()?;
        self.settle()?;
        self.replace_while_one_is_away()?;
        self.settle()?;
        self.refuse_a_copy()?;
        self.settle()?;
        self.overwrite_during_read()?;
        self.settle()?;
        self.read_with_half_a_quorum()?;
        self.settle()?;
        self.repair_in_place()?;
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
        match self.random.below(7) {
            0 => self.campaign_with_two_directories(),
            1 => self.remove_beside_a_fault(),
            2 | 3 => self.run_on_slow_links(),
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
        // With disk faults, every member may have stopped permanently.
        if self.due.is_empty() && self.disks.is_some() {
            self.at(SECOND, SimEvent::Query);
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
                    host.wake_at = None;
                    self.wake(id);
                }
            }
            SimEvent::Arrive(to, message) => self.arrive(to, &message),
            SimEvent::Unreachable { id, peer } => {
                let input = Input::Unreachable(ReplicaId(peer));
                self.give(id, EngineInput::Raft(input));
            }
            SimEvent::Crashed { id, peer } => {
                self.give(id, EngineInput::Raft(Input::Crashed(ReplicaId(peer))))
            }
            SimEvent::Query => self.send_request(),
            SimEvent::Fault => self.next_fault(),
            SimEvent::Interrupt(id) => self.interrupt(id),
            SimEvent::Start(id) => self.start(id),
            SimEvent::AttemptRepair { id, start } => self.attempt_repair(id, start),
            SimEvent::Strand(id) => self.strand(id),
            SimEvent::CutOff(id) => self.cut_off(id),
            SimEvent::ReadOn { id, until } => self.read_on(id, until),
            SimEvent::Rush(id) => self.send_request_to(id),
            SimEvent::Repair(id) => self.repair(id),
            SimEvent::Stop { id, start } => self.stop(id, start),
            SimEvent::Operate => self.operate(),
            SimEvent::EndOfPause(id) => self.end_of_pause(id),
            SimEvent::RunLeaderTasks => self.run_leader_tasks(),
            SimEvent::Upgrade => self.continue_upgrade(),
            SimEvent::RunClone => self.run_clone(),
            SimEvent::TearChange(leader) => self.tear_change(leader),
            SimEvent::EndOfTear { leader, committed } => self.end_of_tear(leader, committed),
        }
        self.clients.look();
        let reached = std::mem::take(&mut self.clients.reached);
        for what in reached.into_iter().chain(self.checks.reached()) {
            self.reach(what);
        }
        self.check_errors();
        self.poll_changes();
        self.poll_joins();
        self.poll_repair();
        self.check_commit_pause();
        self.poll_transfers();
        self.check()
    }

    fn arrive(&mut self, to: u64, message: &Message) {
        let message = self.carried(message);
        let Some(host) = self.hosts.get_mut(&to).filter(|it| it.running.is_some()) else {
            return;
        };
        match &message.body {
            Body::Pong(ping, _) => {
                let sender = host
                    .running
                    .as_ref()
                    .and_then(|it| it.membership().member(message.from));
                if sender.is_some_and(|it| it.address != ping.target) {
                    self.reach("replica discovered at an unrecorded address");
                }
            }
            Body::Ping(_) => {}
            _ if message.to.0 != to => {}
            _ => {
                host.received_at = self.now;
                self.checks.arrives(self.now, &message);
            }
        }
        self.give(to, EngineInput::message(message.into()));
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

    pub(super) fn add_replica(&mut self, id: u64, initial_members: Vec<Member>, is_witness: bool) {
        let random = &mut self.random;
        let directory_id = random.next() | 1;
        let mut sizes = Random::new(!directory_id);
        let bootstrap = Identity {
            cluster: self.cluster,
            replica: ReplicaId(id),
            directory_id,
            initial_members,
            incarnation: 0,
        };
        let setup = Setup {
            bootstrap,
            is_witness,
            heals: self.disks.is_some() || !directory_id.is_multiple_of(3),
            waits_for_all: self.disks.is_some() && sizes.chance(500),
            // Replaying a recording costs as much CPU time as running the core.
            is_recorded: self.is_recorded || self.disks.is_none() && id.is_multiple_of(3),
            engine: EngineConfig {
                timeout: Duration::from_secs(2),
                // Room for 10 to 300 empty entries.
                held_bytes_max: random.between(10, 300) * Entry::OVERHEAD_BYTES as u64,
                // The digest interval must span several heartbeats, so that followers can catch up
                // between two digest comparisons. Followers learn the commit index only from the
                // next heartbeat.
                digest_interval: self.timing.heartbeat * random.pick(&[10, 50, 1_000]),
                tail_entries: random.pick(&[0, 10, 100]),
                tail_bytes: sizes.pick(&[1 << 10, 64 << 20]),
                snapshot_rate: sizes.pick(&[None, Some(1 << 20)]),
                ..EngineConfig::default()
            },
            applier: ApplierConfig {
                snapshot_entries: self
                    .snapshot_entries
                    .unwrap_or(random.pick(&SNAPSHOT_ENTRIES)),
                snapshot_bytes: sizes.pick(&[(0, 1 << 10), (1 << 10, 1 << 20)]),
                sessions_max: self.clients.sessions_max,
            },
            segment_bytes: random.pick(&[4 << 10, 16 << 10, 64 << 10]),
            tail_bytes: random.pick(&[0, 1 << 10, 1 << 20]),
            chunk_bytes: random.between(16, 2_000) as usize,
            stored_every: self.stored_every,
            stages: self.disks.is_some() && sizes.chance(500),
            piece_pause_max: random.pick(&[MILLI, 10 * MILLI, 100 * MILLI]),
        };
        let host = Host {
            disk: SimDisk::default(),
            durable: self.checks.add_replica(id, directory_id, is_witness),
            setup,
            binary: Binary::default(),
            running: None,
            repair: None,
            member_file: None,
            foreign_peers: ForeignPeers::default(),
            node: None,
            start: 0,
            busy: BTreeSet::new(),
            wake_at: None,
            clock: Clock::generate(self.drift, random),
            wall_offset: 0,
            read_round: 0,
            is_slow: false,
            is_far: false,
            stall: Stall::default(),
            is_gone: false,
            received_at: 0,
            last_error: String::new(),
        };
        self.hosts.insert(id, host);
    }

    /// Decides randomly whether the next replica is a witness.
    pub(super) fn is_next_a_witness(&mut self) -> bool {
        let random = self.witnesses.as_mut();
        random.is_some_and(|random| random.chance(400))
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
        (host.start == start && host.running.is_some()).then_some(host)
    }

    /// Signals that a replica's deadline has passed.
    pub(super) fn wake(&mut self, id: u64) {
        let running = self
            .hosts
            .get_mut(&id)
            .and_then(|host| host.running.as_mut());
        if let Some(running) = running {
            running.wake();
            self.schedule(id);
        }
    }

    pub(super) fn give(&mut self, id: u64, input: impl Into<NodeInput<Probe<M>>>) {
        let running = self
            .hosts
            .get_mut(&id)
            .and_then(|host| host.running.as_mut());
        if let Some(running) = running {
            running.give(input);
            self.schedule(id);
        }
    }

    /// Schedules the next work item of each of a replica's components.
    pub(super) fn schedule(&mut self, id: u64) {
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        let Some(running) = &host.running else {
            return;
        };
        let slow = if host.is_slow { 40 } else { 1 };
        let environment = self.environment;
        // Limit the transfer rate only during the fault phase. At a low rate, the log may be
        // compacted past each snapshot before its transfer completes.
        let pause = if self.injects_faults && self.disks.is_none() {
            host.setup.piece_pause_max
        } else {
            MILLI
        };
        let store_max = if running.is_reading() {
            environment.read_max
        } else {
            slow * MILLI
        };
        let apply_max = if running.awaits_skip() {
            40 * MILLI
        } else {
            slow * 200 * MICRO
        };
        let mut todo = Vec::new();
        for (part, most) in [
            (Part::Core, 30 * MICRO),
            (Part::Log, slow * environment.flush_max),
            (Part::Store, store_max),
            (Part::Applier, apply_max),
            (Part::Saver, slow * 5 * MILLI),
            (Part::Sender, pause),
        ] {
            if running.has_work(part) && host.busy.insert(part) {
                todo.push((
                    environment.some(&mut self.random, MICRO, most),
                    SimEvent::Run {
                        id,
                        start: host.start,
                        part,
                    },
                ));
            }
        }
        let wake = running
            .deadline()
            .and_then(|deadline| host.clock.reaches(deadline));
        let earlier = wake.filter(|wake| host.wake_at.is_none_or(|scheduled| *wake < scheduled));
        // A busy engine needs no wake-up event, because it checks its deadline each time it runs.
        if let Some(wake) = earlier.filter(|_| !host.busy.contains(&Part::Core)) {
            host.wake_at = Some(wake);
            todo.push((
                wake.saturating_sub(self.now),
                SimEvent::Wake {
                    id,
                    start: host.start,
                },
            ));
        }
        todo.into_iter()
            .for_each(|(after, due)| self.at(after, due));
    }

    fn run_part(&mut self, id: u64, start: u64, part: Part) {
        let now = self.now;
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        if host.start != start {
            return;
        }
        host.busy.remove(&part);
        let now = time(now, host);
        let Some(running) = &mut host.running else {
            return;
        };
        let output = match running.run(part, now, &mut self.random) {
            Ok(output) => output,
            Err(reason) => return self.failed(id, &reason),
        };
        if let Some(part) = output.record.filter(|_| self.is_recorded) {
            let record = self.records.entry(id);
            let record = record.or_insert_with(|| Record::new(&address(id)));
            record.add(playback::Part {
                begins_chunk: part.begins_chunk,
                bytes: part.bytes,
                ahead: self.now.wrapping_sub(now.monotonic) as i64,
            });
        }
        if let Some(leader) = output.deserted {
            let text =
                format!("{id} started a campaign despite recent contact with its leader {leader}");
            return self.violate("no disruptive campaigns", text);
        }
        let is_stopping = output.stop == Some(StopReason::Requested);
        if let Some(reason) = output.stop.filter(|_| !is_stopping) {
            return self.ended(id, &reason);
        }
        let is_foreign = may_be_foreign(self.disks.as_ref(), running.raft());
        if part == Part::Core && !self.ledger.open().is_closed {
            let step = Step {
                now: self.now,
                id: ReplicaId(id),
                raft: running.raft(),
                sends: &output.messages,
                write: output.write.as_ref(),
            };
            if is_foreign {
                self.checks.skip(&step);
            } else if let Err(violation) = self.checks.stepped(&step) {
                return self.violate(violation.invariant, violation.what);
            }
        }
        let progress = running.progress();
        if part == Part::Log
            && !self.ledger.open().is_closed
            && let Err(violation) = self.checks.flushed(ReplicaId(id), &output.messages)
        {
            return self.violate(violation.invariant, violation.what);
        }
        if progress.state == State::Leader && !is_foreign {
            self.leads(id, progress.term);
            self.schedule_change_partition(id);
        }
        if part == Part::Core {
            self.observe_volume(id);
        }
        if output.agrees_to_skip {
            self.note_agreement(id);
        }
        self.pause_in_round(id, &output.messages);
        self.send_from(id, output.messages);
        output
            .jobs
            .into_iter()
            .for_each(|job| self.run_job(id, job));
        if is_stopping && self.injects_faults {
            self.at(0, SimEvent::Stop { id, start });
        }
        self.schedule(id);
        let counted = output.noted.into_iter().chain(output.reached);
        counted.for_each(|what| self.reach(what));
        if output.begins_snapshot {
            let after = self.random.between(MILLI, 100 * MILLI);
            self.at(after, SimEvent::Interrupt(id));
        }
    }

    /// Handles a stop requested by the replica's engine.
    pub(super) fn ended(&mut self, id: u64, reason: &StopReason) {
        if *reason == StopReason::WrongCluster {
            return self.begin_repair(id, Corruption::WrongCluster);
        }
        if self.is_corrupted(id) && Corruption::of(reason).is_some() {
            return self.failed(id, reason);
        }
        let is_removed = *reason == StopReason::Removed;
        if is_removed && self.got_forged_removal.remove(&id) {
            self.reach("replica stopped by a forged removal notice");
            return self.kill(id);
        }
        self.host(id)
            .running
            .iter()
            .for_each(|it| it.status().engine_stopped(reason.clone()));
        self.run_job(id, Job::RecordMembers);
        let host = self.host(id);
        (host.running, host.last_error) = (None, reason.to_string());
        self.log_event(format!("{id} stops: {reason}"));
        if self.disks.is_some() {
            self.check_stop(id, reason);
        } else if is_removed {
            self.hosts
                .get_mut(&id)
                .expect("replica should exist")
                .is_gone = true;
            self.reach("replica removed");
        } else {
            self.violate(
                "no unexpected stops",
                format!("replica {id} stopped: {reason}"),
            );
        }
    }

    /// Handles a replica that stopped with an error. The stop is a violation unless it was caused
    /// by a disk failure, corruption or an outdated binary.
    fn failed(&mut self, id: u64, reason: &StopReason) {
        match reason {
            _ if self.disks.is_none() || self.hosts[&id].disk.has_failed_operation() => {}
            StopReason::Command { entry, .. } => return self.stop_at_poison(id, *entry),
            StopReason::Diverged { .. } => self.note_divergence(id),
            _ => {}
        }
        self.handle_error(id, &reason.to_string(), Corruption::of(reason));
    }

    /// Like `failed`, with the corruption that was `found`, if any.
    pub(super) fn handle_error(&mut self, id: u64, error: &str, found: Option<Corruption>) {
        match self.hosts[&id].disk.has_failed_operation() {
            true => self.stop_after_disk_failure(id, error),
            false if self.is_too_old(error) => self.lock_out(id),
            false if self.is_corrupted(id) => self.found_corruption(id, error, found),
            false => self.violate(
                "no unexpected stops",
                format!("replica {id} stopped: {error}"),
            ),
        }
    }

    fn leads(&mut self, id: u64, term: u64) {
        match self.leaders.insert(term, id) {
            Some(other) if other != id => {
                let text = format!("replicas {other} and {id} are both leader of term {term}");
                self.violate("election safety", text);
            }
            Some(_) => {}
            None => {
                self.reach("leader elected");
                self.log_event(format!("{id} becomes leader of term {term}"));
                if self.now < self.strand_until {
                    let most = self.random.pick(&[MILLI, 20 * MILLI, 200 * MILLI]);
                    let after = self.random.below(most);
                    self.at(after, SimEvent::Strand(id));
                }
                self.rush_to(id);
            }
        }
    }

    pub(super) fn send(&mut self, to: u64, message: Message) {
        let from = message.from.0;
        let environment = if self.faults.allows(Fault::Loss) {
            self.environment
        } else {
            self.environment.without_loss()
        };
        let is_cut = self.cut.contains(&(from, to));
        // The sender cannot detect which direction of a link has failed, so a failure in either
        // direction may cause the peer to be reported as unreachable.
        let is_doubted = is_cut || self.cut.contains(&(to, from));
        if is_doubted && self.random.chance(300) {
            let after = self.random.below(50 * MILLI);
            self.at(after, SimEvent::Unreachable { id: from, peer: to });
        }
        if is_cut || self.random.chance(environment.loss) {
            return;
        }
        if let Some(links) = &mut self.links {
            if let Some(after) = links.transmit(self.now, to, &message, &mut self.random) {
                self.at(after, SimEvent::Arrive(to, Box::new(message)));
            }
            return;
        }
        for _ in 0..=u64::from(self.random.chance(environment.copies)) {
            let is_far = self.hosts.get(&to).is_some_and(|host| host.is_far);
            let late = self.random.chance(environment.late) || is_far;
            let most = if late {
                environment.late_max
            } else {
                environment.delay_max
            };
            let mut after = environment.some(&mut self.random, 20 * MICRO, most);
            if !self.injects_faults {
                // A fault-free link preserves message order.
                let last = self.arrivals.entry((from, to)).or_default();
                after = after.max(last.saturating_sub(self.now) + 1);
                *last = self.now + after;
            }
            self.at(after, SimEvent::Arrive(to, Box::new(message.clone())));
        }
    }

    fn send_request(&mut self) {
        if !self.injects_faults {
            return;
        }
        let ids: Vec<u64> = self
            .running()
            .filter(|id| self.serves_clients(*id))
            .collect();
        if !ids.is_empty() {
            let id = self.random.pick(&ids);
            if self.is_commit_overdue() {
                self.request_command(
                    self.leader()
                        .filter(|leader| ids.contains(leader))
                        .unwrap_or(id),
                );
            } else if self.random.chance(50) {
                self.read_stale(id);
            } else {
                self.send_request_to(id);
            }
        }
        let pause_max = self
            .disks
            .as_ref()
            .map_or(40 * MILLI, Disks::request_pause_max);
        let after = self.random.between(MILLI, pause_max);
        self.at(after, SimEvent::Query);
    }

    /// Schedules a burst of requests from clients that were waiting for a leader.
    fn rush_to(&mut self, id: u64) {
        let clients = u64::from(self.injects_faults) * self.random.below(4);
        for _ in 0..clients {
            let after = self.random.below(5 * MILLI);
            self.at(after, SimEvent::Rush(id));
        }
    }

    /// Sends a random client request to this replica, if it is running.
    pub(super) fn send_request_to(&mut self, id: u64) {
        if let Some(call) = self.call(id) {
            let input = self
                .clients
                .send_request(&mut self.random, call, &mut *self.workload);
            self.give(id, input);
        }
    }

    pub(super) fn request_command(&mut self, id: u64) {
        if let Some(call) = self.call(id) {
            self.give_command(call);
        }
    }

    pub(super) fn give_command(&mut self, call: Call) {
        let input = self
            .clients
            .request_command(&mut self.random, call, &mut *self.workload);
        self.give(call.incarnation.id, input);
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

/// Returns the current readings of a replica's clocks.
pub(super) fn time<M: RawStateMachine<Response: Debug>>(now: u64, host: &Host<M>) -> Now {
    Now {
        monotonic: host.clock.shows(now),
        wall: now + host.wall_offset,
    }
}
