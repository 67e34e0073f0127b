//! The hosts of the replicas, and their random settings.

use std::fmt::Debug;

use littleraft::raw::RawStateMachine;
use littleraft_core::{MemberId, Now};

use super::checks::Durable;
use super::degradation::Degradation;
use super::disk::SimDisk;
use super::process::Process;
use super::repair::Repair;
use super::running::Running;
use super::setup::{Mode, Setup};
use super::stall::Stall;
use super::startup::Phase;
use super::world::World;
use crate::clock::{Clock, MILLI};

/// The host of a replica. Its disk outlives the replica's process.
pub(super) struct Host<M: RawStateMachine<Response: Debug>> {
    pub(super) disk: SimDisk,
    /// The log that must be on its disk.
    pub(super) durable: Durable,
    pub(super) setup: Setup,
    pub(super) process: Option<Process<M>>,
    /// Set while the replica of that process runs as a member.
    pub(super) running: Option<Running<M>>,
    /// The repair in progress, during which the replica is not running.
    pub(super) repair: Option<Repair>,
    /// The data directory and the process id in this process's latest join request.
    pub(super) joiner: Option<(MemberId, u64)>,
    /// The members that its member file listed when this process started.
    pub(super) former_members: Vec<u64>,
    /// The incarnation number, which each start and each repair increases.
    pub(super) start: u64,
    pub(super) clock: Clock,
    /// The offset of its wall clock from the simulated time.
    pub(super) wall_offset: u64,
    /// The latest read confirmation round that it has started.
    pub(super) read_round: u64,
    pub(super) is_slow: bool,
    /// The last incarnation that recovered from being slow.
    pub(super) was_slow_in: Option<u64>,
    /// Whether messages to it are delayed.
    pub(super) is_far: bool,
    pub(super) degradation: Option<Degradation>,
    pub(super) stall: Stall,
    pub(super) is_gone: bool,
    /// The arrival time of the last message.
    pub(super) received_at: u64,
    /// The error with which the replica last stopped.
    pub(super) last_error: String,
}

impl<M: RawStateMachine<Response: Debug>> Host<M> {
    /// Ends the process between two polls.
    pub(super) fn halt(&mut self) {
        (self.running, self.process, self.repair) = (None, None, None);
    }

    /// Returns whether the replica is waiting to enter a cluster, and takes inputs.
    pub(super) fn is_joining(&self) -> bool {
        let phase = self.process.as_ref().map(|process| process.phase);
        matches!(phase, Some(Phase::Waiting | Phase::Entering))
    }

    /// Returns whether the process that started in this incarnation still exists.
    pub(super) fn has_process(&self, start: u64) -> bool {
        self.process
            .as_ref()
            .is_some_and(|process| process.start == start)
    }

    /// Returns the process, with its clocks advanced to the simulated time `now`.
    pub(super) fn process_at(&mut self, now: u64) -> Option<&mut Process<M>> {
        self.process.as_ref()?.executor.set_time(time(now, self));
        self.process.as_mut()
    }

    /// Returns whether the state machine is currently slow, so that most batches are interrupted.
    pub(super) fn has_slow_machine(&self) -> bool {
        self.is_slow && self.setup.has_slow_machine
    }

    /// Returns the data directory of the running replica.
    pub(super) fn member_id(&self) -> Option<MemberId> {
        Some(self.running.as_ref()?.raft().config().id)
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Adds the host of an idle replica, without starting it.
    pub(super) fn add_replica(&mut self, id: u64, is_witness: bool) {
        let config = self.settings.generate_config(&mut self.random);
        let random = &mut self.random;
        let setup = Setup {
            mode: Mode::Idle,
            initializes: false,
            join_at: Vec::new(),
            is_witness,
            heals: self.disks.is_some() || random.chance(667),
            config,
            segment_bytes: random.pick(&[4 << 10, 16 << 10, 64 << 10]),
            tail_bytes: random.pick(&[0, 1 << 10, 1 << 20]),
            chunk_bytes: random.between(16, 2_000) as usize,
            stored_every: self.settings.stored_every,
            stages: self.disks.is_some() && random.chance(500),
            stores_commands: self.settings.stores_commands,
            has_slow_machine: random.chance(500),
            chunk_pause_max: random.pick(&[MILLI, 10 * MILLI, 100 * MILLI]),
        };
        let host = Host {
            disk: SimDisk::default(),
            durable: Durable::default(),
            setup,
            running: None,
            repair: None,
            process: None,
            joiner: None,
            former_members: Vec::new(),
            start: 0,
            clock: Clock::generate(self.settings.drift, random),
            wall_offset: 0,
            read_round: 0,
            is_slow: false,
            was_slow_in: None,
            is_far: false,
            degradation: None,
            stall: Stall::default(),
            is_gone: false,
            received_at: 0,
            last_error: String::new(),
        };
        self.hosts.insert(id, host);
    }
}

/// Returns the current readings of a replica's clocks.
pub(super) fn time<M: RawStateMachine<Response: Debug>>(now: u64, host: &Host<M>) -> Now {
    Now {
        monotonic: host.clock.shows(now),
        wall: now + host.wall_offset,
    }
}
