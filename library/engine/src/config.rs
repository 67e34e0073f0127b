//! How much may wait, for how long, and how much log is kept.

use std::time::Duration;

/// The engine's own limits.
#[derive(Clone, Copy, Debug)]
pub struct EngineConfig {
    /// How long a proposal or a read may take, if nothing else was said.
    pub timeout: Duration,
    /// A number from the system's randomness, another at each start. The numbers of proposals are made from it.
    pub random: u32,
    /// How many bytes of proposals may wait until they are committed. As many bytes of questions to the leader may wait.
    pub proposals_bytes_max: usize,
    /// How many reads may be open at once.
    pub reads_count_max: usize,
    /// How many entries a durable machine leaves in the log, for followers that lag.
    pub tail_entries: u64,
    /// And how many bytes of them, if that is less.
    pub tail_bytes: u64,
    /// Whether the tail is also kept before the snapshots of a state machine in memory.
    pub keeps_tail_before_snapshots: bool,
    /// How many bytes of entries are kept for a follower that is catching up, besides as many as its snapshot has.
    pub held_bytes_max: u64,
    /// How many bytes of snapshots are sent a second at most, to all followers together. `None` for as many as go.
    pub snapshot_rate: Option<u64>,
    /// How often a leader has the replicas compare digests of their state machines, if these have any.
    pub digest_interval: Duration,
    /// Whether somebody wants to know how long writes and answers take.
    pub is_observed: bool,
}

impl Default for EngineConfig {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(5),
            random: 0,
            proposals_bytes_max: 64 << 20,
            reads_count_max: 1 << 16,
            tail_entries: 10_000,
            tail_bytes: 64 << 20,
            keeps_tail_before_snapshots: false,
            held_bytes_max: 1 << 30,
            snapshot_rate: None,
            digest_interval: Duration::from_secs(20),
            is_observed: false,
        }
    }
}
