//! The settings of a replica, and the builder that they result in.

use std::fmt::Debug;

use littleraft::config::Config;
use littleraft::internal::Tuning;
use littleraft::raw::RawStateMachine;
use littleraft::status::Event;
use littleraft::{Builder, Replica};
use littleraft_core::ReplicaId;
use littleraft_wal::Options;

use super::disk::LOG_DIR;
use super::world::World;

/// The cluster token of all simulated replicas.
pub(super) const TOKEN: &str = "simulated";

/// The way in which a replica without data finds its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Bootstrap,
    Join,
    Idle,
}

/// The settings of a replica.
#[derive(Clone, Debug)]
pub(super) struct Setup {
    pub(super) mode: Mode,
    /// Whether the application calls `initialize` at every start.
    pub(super) initializes: bool,
    /// The replicas through which it joins.
    pub(super) join_at: Vec<u64>,
    pub(super) is_witness: bool,
    /// Whether self-healing is enabled. If not, the operator replaces a corrupt replica.
    pub(super) heals: bool,
    pub(super) config: Config,
    pub(super) segment_bytes: u64,
    pub(super) tail_bytes: usize,
    pub(super) chunk_bytes: usize,
    /// The number of commits between two writes of the state machine's state to disk. Zero means
    /// that the state is kept only in memory.
    pub(super) stored_every: u64,
    /// Whether a durable state machine also writes each command, and reports its `applied_index`.
    pub(super) stores_commands: bool,
    /// Whether the state machine cannot keep up with the clients while its disk is slow.
    pub(super) has_slow_machine: bool,
    /// Whether a durable state machine stages incoming snapshots.
    pub(super) stages: bool,
    /// The maximum delay before each snapshot chunk, which limits the transfer rate.
    pub(super) chunk_pause_max: u64,
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Returns a builder that lacks only the transport.
    pub(super) fn builder<N: RawStateMachine>(&self, id: u64) -> Builder<N> {
        let (host, address) = (&self.hosts[&id], self.network.address_of(id));
        let mut builder = Replica::builder(id)
            .address(&address)
            .disk(host.disk.clone())
            .data_dir(LOG_DIR)
            .timing(self.settings.timing)
            .config(self.config(id));
        if self.imports(id) {
            builder = builder.import();
        }
        if self.journal.is_printing() {
            builder = builder.observer(move |event| print_event(id, event));
        }
        match host.setup.mode {
            Mode::Bootstrap => builder.members(self.initial_addresses()),
            Mode::Join => builder.join(self.join_addresses(id)),
            Mode::Idle => builder.idle(address),
        }
    }

    fn config(&self, id: u64) -> Config {
        let mut config = self.hosts[&id].setup.config.clone();
        let witnesses = self.initial_members.iter().filter(|member| member.witness);
        config.witnesses = witnesses.map(|member| member.id).collect();
        if let Some(leases) = self.settings.leases {
            config.lease_duration = Some(leases.longest);
            config.clock_drift = leases.drift;
        }
        config
    }

    pub(super) fn tuning(&self, id: u64) -> Tuning {
        let (setup, environment) = (&self.hosts[&id].setup, self.environment);
        Tuning {
            raft: Box::new(move |config| environment.limit(config)),
            wal: Some(Options {
                segment_bytes: setup.segment_bytes,
                tail_bytes: setup.tail_bytes,
                leaves_room: false,
            }),
            max_chunk_bytes: setup.chunk_bytes,
            max_sessions: self.clients.max_sessions,
        }
    }

    pub(super) fn initial_addresses(&self) -> Vec<(ReplicaId, String)> {
        let members = self.initial_members.iter();
        Vec::from_iter(members.map(|member| (member.id, member.address.clone())))
    }

    pub(super) fn join_addresses(&self, id: u64) -> Vec<String> {
        let peers = self.hosts[&id].setup.join_at.iter();
        peers.map(|peer| self.network.address_of(*peer)).collect()
    }
}

fn print_event(id: u64, event: &Event) {
    if !matches!(event, Event::Sent(..) | Event::Received(..)) {
        println!("{:17}{id} reports: {event}", "");
    }
}
