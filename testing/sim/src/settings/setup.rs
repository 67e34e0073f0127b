//! The settings of one replica.

use littleraft::config::Config;

/// The cluster token of all simulated replicas.
pub(crate) const TOKEN: &str = "simulated";

/// The way in which a replica without data finds its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Bootstrap,
    Join,
    Idle,
}

/// The settings of a replica.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) mode: Mode,
    /// Whether the application calls `initialize` at every start.
    pub(crate) initializes: bool,
    /// The replicas through which it joins.
    pub(crate) join_at: Vec<u64>,
    pub(crate) is_witness: bool,
    /// Whether self-healing is enabled. If not, the operator replaces a corrupt replica.
    pub(crate) is_self_healing: bool,
    pub(crate) config: Config,
    pub(crate) segment_bytes: u64,
    pub(crate) tail_bytes: usize,
    pub(crate) chunk_bytes: usize,
    /// The number of commits between two writes of the state machine's state to disk. Zero means
    /// that the state is kept only in memory.
    pub(crate) store_interval: u64,
    /// Whether a durable state machine also writes each command, and reports its `applied_index`.
    pub(crate) stores_commands: bool,
    /// Whether a durable state machine writes a restored state before its commit.
    pub(crate) stores_restores: bool,
    /// Whether a durable state machine ignores `sync`, and only writes at its own interval.
    pub(crate) ignores_syncs: bool,
    /// Whether the state machine cannot keep up with the clients while its disk is slow.
    pub(crate) has_slow_machine: bool,
    /// Whether a durable state machine stages incoming snapshots.
    pub(crate) stages: bool,
    /// The maximum delay before each snapshot chunk, which limits the transfer rate.
    pub(crate) chunk_delay_max: u64,
}
