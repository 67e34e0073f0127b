//! The hosts of the replicas, and their random settings.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use littleraft::internal::MemberFileWriter;
use littleraft::raw::RawStateMachine;
use littleraft_core::{Entry, MemberId, Now};
use littleraft_engine::join::Mode;
use littleraft_engine::{ApplierConfig, EngineConfig};

use super::any_replica::AnyReplica;
use super::checks::Durable;
use super::degradation::Degradation;
use super::disk::SimDisk;
use super::node::AnyNode;
use super::repair::Repair;
use super::replica::{Part, Setup};
use super::stall::Stall;
use super::world::{SNAPSHOT_ENTRIES, World};
use crate::clock::{Clock, MILLI};
use crate::random::Random;

/// The host of a replica. Its disk outlives the replica's process.
pub(super) struct Host<M: RawStateMachine<Response: Debug>> {
    pub(super) disk: SimDisk,
    /// The log that must be on its disk.
    pub(super) durable: Durable,
    pub(super) setup: Setup,
    pub(super) running: Option<AnyReplica<M>>,
    /// The repair in progress, during which the replica is not running.
    pub(super) repair: Option<Repair>,
    pub(super) member_file: Option<MemberFileWriter>,
    /// The node of a process without an engine, which is joining or being repaired.
    pub(super) node: Option<AnyNode<M>>,
    /// The data directory and the process id in this process's latest join request.
    pub(super) joiner: Option<(MemberId, u64)>,
    /// The members that its member file listed when this process started.
    pub(super) former_members: Vec<u64>,
    /// The incarnation number. Events for earlier incarnations are ignored.
    pub(super) start: u64,
    pub(super) busy: BTreeSet<Part>,
    pub(super) next_deadline: Option<u64>,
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
    /// Ends the process between two work items.
    pub(super) fn halt(&mut self) {
        (self.running, self.node, self.repair) = (None, None, None);
    }

    /// Returns whether the replica is waiting to enter a cluster, and takes inputs.
    pub(super) fn is_joining(&self) -> bool {
        self.node.as_ref().and_then(AnyNode::deadline).is_some()
    }

    /// Returns the data directory of the running replica.
    pub(super) fn member_id(&self) -> Option<MemberId> {
        Some(self.running.as_ref()?.raft().config().id)
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Adds the host of an idle replica, without starting it.
    pub(super) fn add_replica(&mut self, id: u64, is_witness: bool) {
        let random = &mut self.random;
        let mut sizes = Random::new(random.next());
        let setup = Setup {
            mode: Mode::Idle,
            initializes: false,
            join_at: Vec::new(),
            is_witness,
            heals: self.disks.is_some() || random.chance(667),
            engine: EngineConfig {
                timeout: Duration::from_secs(2),
                // Room for 10 to 300 empty entries.
                max_held_bytes: random.between(10, 300) * Entry::OVERHEAD_BYTES as u64,
                // The digest interval must span several heartbeats, so that followers can catch up
                // between two digest comparisons. A follower that misses a commit notice waits for
                // the next heartbeat.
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
                max_sessions: self.clients.max_sessions,
                stop_on_divergence: true,
            },
            segment_bytes: random.pick(&[4 << 10, 16 << 10, 64 << 10]),
            tail_bytes: random.pick(&[0, 1 << 10, 1 << 20]),
            chunk_bytes: random.between(16, 2_000) as usize,
            stored_every: self.stored_every,
            stages: self.disks.is_some() && sizes.chance(500),
            stores_commands: self.stores_commands,
            has_slow_machine: sizes.chance(500),
            piece_pause_max: random.pick(&[MILLI, 10 * MILLI, 100 * MILLI]),
        };
        let host = Host {
            disk: SimDisk::default(),
            durable: Durable::default(),
            setup,
            running: None,
            repair: None,
            member_file: None,
            joiner: None,
            former_members: Vec::new(),
            node: None,
            start: 0,
            busy: BTreeSet::new(),
            next_deadline: None,
            clock: Clock::generate(self.drift, random),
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

    /// Decides randomly whether the next replica is a witness.
    pub(super) fn is_next_a_witness(&mut self) -> bool {
        let random = self.witnesses.as_mut();
        random.is_some_and(|random| random.chance(400))
    }
}

/// Returns the current readings of a replica's clocks.
pub(super) fn time<M: RawStateMachine<Response: Debug>>(now: u64, host: &Host<M>) -> Now {
    Now {
        monotonic: host.clock.shows(now),
        wall: now + host.wall_offset,
    }
}
