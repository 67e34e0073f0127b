//! The settings that applications cannot change.

use std::sync::Arc;

use littleraft_core::Config;
use littleraft_core::message::InstallSnapshot;
use littleraft_wal::Options;

use crate::runtime::limit::Budget;
use crate::runtime::turns::{Alone, Turns};
use crate::storage::log_store::{LogSource, OwnFiles};
use crate::storage::release::{Binary, BinaryLimit};

/// Limits that a simulator lowers so that short runs reach them, and everything that
/// `littleraft-groups` replaces so that many replicas fit into one process.
pub struct Tuning {
    /// Adjusts the configuration of the core.
    pub raft: Box<dyn Fn(Config) -> Config + Send>,
    /// Adjusts the options of the log.
    pub wal: Box<dyn Fn(Options) -> Options + Send>,
    /// Decides how the log is opened and synced.
    pub log: Box<dyn LogSource>,
    /// Whether the log is on the same disk as those of other replicas.
    pub is_on_common_disk: bool,
    /// The size of a full segment, unless the application sets it.
    pub segment_bytes: u64,
    /// Decides when the replica may do expensive work.
    pub turns: Arc<dyn Turns>,
    /// The memory of pending commands and reads, if other replicas use it too.
    pub request_budget: Option<Arc<Budget>>,
    /// The same for received messages. It is separate, because requests wait for messages.
    pub message_budget: Option<Arc<Budget>>,
    /// Whether the cluster is only bootstrapped on request, which may correct its initial members.
    pub is_created_on_request: bool,
    /// The maximum size of a snapshot chunk, in bytes.
    pub max_chunk_bytes: usize,
    /// The number of sessions beyond which one is evicted. It must be the same on every replica.
    pub max_sessions: usize,
    /// Multiplies the intervals between pings, checkpoints and repeated join requests.
    pub interval_factor: u32,
    /// Whether a slow leader transfers leadership, which needs about one ping per second.
    pub detects_slow_leader: bool,
    /// Lowers the version and the release of a new cluster.
    pub binary_limit: BinaryLimit,
}
littleraft_core::impl_debug!(Tuning);

impl Default for Tuning {
    fn default() -> Self {
        Self {
            raft: Box::new(|config| config),
            wal: Box::new(|options| options),
            log: Box::new(OwnFiles),
            is_on_common_disk: false,
            segment_bytes: Options::default().segment_bytes,
            turns: Arc::new(Alone),
            request_budget: None,
            message_budget: None,
            is_created_on_request: false,
            max_chunk_bytes: InstallSnapshot::DATA_BYTES_MAX,
            max_sessions: 4_096,
            interval_factor: 1,
            detects_slow_leader: true,
            binary_limit: Arc::new(|| Some(Binary::NEWEST)),
        }
    }
}
