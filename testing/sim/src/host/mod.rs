//! The host of a replica, with its clocks and its process.

pub(crate) mod degradation;
pub(crate) mod group;
pub(crate) mod leader_tasks;
pub(crate) mod log_reads;
pub(crate) mod process;
mod progress;
pub(crate) mod recorder;
pub(crate) mod running;
pub(crate) mod stall;
pub(crate) mod work;

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use littleraft::internal::Clocks;
use littleraft_core::{Instant, MemberId};
use littleraft_testing::internal::disk::SimDisk;

use self::degradation::Degradation;
use self::process::{Phase, Process};
use self::running::Running;
use self::stall::Stall;
use self::work::WorkDurations;
use crate::checks::Durable;
use crate::clock::Clock;
use crate::settings::setup::Setup;
use crate::state_machine::Simulated;

/// The host of a replica. Its disk outlives the replica's process.
pub(crate) struct Host<M: Simulated> {
    pub(crate) disk: SimDisk,
    /// The log that must be on its disk.
    pub(crate) durable: Durable,
    pub(crate) setup: Setup,
    pub(crate) process: Option<Process<M>>,
    /// Set while the replica of that process runs as a member.
    pub(crate) running: Option<Running<M>>,
    /// The repair in progress, during which the replica is not running.
    pub(crate) repair: Option<Repair>,
    /// The data directory and the process id in this process's latest join request.
    pub(crate) joiner: Option<(MemberId, u64)>,
    /// The members that its member file listed when this process started.
    pub(crate) former_members: Vec<u64>,
    /// The incarnation number, which each start and each repair increases.
    pub(crate) incarnation: u64,
    pub(crate) clock: Clock,
    /// The offset of its wall clock from the simulated time.
    pub(crate) wall_offset: u64,
    /// The latest read confirmation round that it has started.
    pub(crate) read_round: u64,
    pub(crate) is_slow: bool,
    /// Whether messages to it are delayed.
    pub(crate) has_delayed_inbound: bool,
    pub(crate) degradation: Option<Degradation>,
    pub(crate) work: WorkDurations,
    pub(crate) stall: Stall,
    pub(crate) is_decommissioned: bool,
    /// The arrival time of the last message.
    pub(crate) received_at: u64,
    /// The error with which the replica last stopped.
    pub(crate) last_error: String,
}

impl<M: Simulated> Host<M> {
    /// Ends the process between two polls.
    pub(crate) fn halt(&mut self) {
        self.running = None;
        self.process = None;
        self.repair = None;
    }

    /// Returns whether the replica is waiting to enter a cluster.
    pub(crate) fn is_joining(&self) -> bool {
        let phase = self.process.as_ref().map(|process| process.phase);
        matches!(phase, Some(Phase::Waiting | Phase::Entering))
    }

    /// Returns whether the process that started in this incarnation still exists.
    pub(crate) fn has_process(&self, incarnation: u64) -> bool {
        self.process.as_ref().is_some_and(|process| process.incarnation == incarnation)
    }

    /// Returns the process, with its clocks advanced to the simulated time `now`.
    pub(crate) fn process_at(&mut self, now: u64) -> Option<&mut Process<M>> {
        self.process.as_ref()?.executor.set_time(time(now, self));
        self.process.as_mut()
    }

    /// Returns whether the state machine is currently slow, so that most batches are interrupted.
    pub(crate) fn has_slow_machine(&self) -> bool {
        self.is_slow && self.setup.has_slow_machine
    }

    /// Returns the data directory of the running replica.
    pub(crate) fn member_id(&self) -> Option<MemberId> {
        Some(self.running.as_ref()?.raft().config().id)
    }
}

/// Returns the current readings of a replica's clocks.
pub(crate) fn time<M: Simulated>(now: u64, host: &Host<M>) -> Clocks {
    Clocks {
        monotonic: Instant::from_nanos(host.clock.read(now)),
        wall: system_time(now + host.wall_offset),
    }
}

/// Converts nanoseconds since the Unix epoch.
pub(crate) fn system_time(nanos: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(nanos)
}

/// A repair that has not moved any data aside yet.
pub(crate) struct Repair {
    pub(crate) started_at: u64,
    /// The files of the log and of the state.
    pub(crate) log: Vec<PathBuf>,
    pub(crate) state: Vec<PathBuf>,
}
