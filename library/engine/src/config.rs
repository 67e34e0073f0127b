//! Limits for pending requests, timeouts and log retention.

use std::time::Duration;

/// The limits and timeouts of an engine.
#[derive(Clone, Copy, Debug)]
pub struct EngineConfig {
    /// The default timeout for proposals and reads.
    pub timeout: Duration,
    /// A random seed for proposal numbers. It must be different at each startup.
    pub random: u32,
    /// The maximum total size of uncommitted proposals, in bytes. The same limit applies separately
    /// to pending leader queries.
    pub max_proposal_bytes: usize,
    /// The maximum number of pending reads.
    pub max_reads: usize,
    /// The number of entries that are retained for lagging followers when the state machine is
    /// durable.
    pub tail_entries: u64,
    /// The maximum total size of the entries that are retained for lagging followers, in bytes.
    pub tail_bytes: u64,
    /// Whether entries are also retained for lagging followers when an in-memory state machine
    /// takes a snapshot.
    pub keeps_tail_before_snapshots: bool,
    /// The maximum size of the entries retained for a follower that is catching up, in bytes. If
    /// the follower is receiving a snapshot, the limit increases by the size of the snapshot data
    /// that it has received.
    pub max_held_bytes: u64,
    /// The rate limit for sending snapshots, in bytes per second across all followers, or `None`
    /// for no limit.
    pub snapshot_rate: Option<u64>,
    /// The interval at which the leader starts a comparison of state digests, if the state machine
    /// provides them.
    pub digest_interval: Duration,
}

impl Default for EngineConfig {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(5),
            random: 0,
            max_proposal_bytes: 64 << 20,
            max_reads: 1 << 16,
            tail_entries: 10_000,
            tail_bytes: 64 << 20,
            keeps_tail_before_snapshots: false,
            max_held_bytes: 1 << 30,
            snapshot_rate: None,
            digest_interval: Duration::from_secs(20),
        }
    }
}
