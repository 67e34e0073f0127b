//! The resource limits per group and per process.

use std::sync::Arc;
use std::time::Duration;

use littleraft::config::Timing;
use littleraft::internal::{Budget, Host, Tuning};
use littleraft_core::Config;

use crate::error::Error;
use crate::options::Options;
use crate::turns::HostTurns;

/// The timeouts of a group can be long, because the transport detects the failure of a host.
pub(crate) const TIMING: Timing =
    Timing { heartbeat: Duration::from_secs(1), election: Duration::from_secs(3) };
/// No host fails before the first election, so a start waits for this timeout. It can be short,
/// because the voters that still have a leader reject a pre-vote.
const FIRST_ELECTION: Duration = Duration::from_millis(200);

/// The size of a group's cache of committed entries, its write buffer and its first segment.
const BUFFER_BYTES: usize = 128 << 10;
/// The size of a full segment.
const SEGMENT_BYTES: u64 = 4 << 20;
/// The size of the entries that may be in flight to one follower, or to the leader. All groups
/// share the connection, so they wait for these entries too.
const IN_FLIGHT_BYTES: usize = 1 << 20;

/// The files that a group with a small state keeps open: its lock, its manifest and its segments.
const GROUP_DESCRIPTORS: u64 = 16;
/// The descriptors that are left for connections, snapshots and the application.
const RESERVED_DESCRIPTORS: u64 = 256;

/// The limits of the process, which apply in addition to those of each replica.
pub struct Limits {
    requests: Arc<Budget>,
    messages: Arc<Budget>,
    turns: Arc<HostTurns>,
}

littleraft_core::impl_debug!(Limits { requests, messages });

impl Limits {
    /// Creates the limits of a host whose timers are those of `host`.
    pub fn new(options: &Options, host: Arc<dyn Host>) -> Self {
        Self {
            requests: Budget::new(options.pending_bytes),
            messages: Budget::new(options.pending_bytes),
            turns: Arc::new(HostTurns::new(host, options.concurrent_snapshots)),
        }
    }

    /// Returns the limits of one group.
    pub fn tuning(&self) -> Tuning {
        Tuning {
            raft: Box::new(|config| Config {
                first_election: Some(FIRST_ELECTION),
                max_in_flight_bytes: IN_FLIGHT_BYTES,
                max_cache_bytes: config.max_cache_bytes.min(BUFFER_BYTES),
                caches_spare_entries: false,
                ..config
            }),
            wal: Box::new(|options| littleraft_wal::Options {
                first_segment_bytes: BUFFER_BYTES as u64,
                buffer_bytes: BUFFER_BYTES,
                tail_bytes: BUFFER_BYTES,
                // A ballast for each of a thousand groups would itself fill the disk.
                ballast_bytes: 0,
                is_frugal: true,
                ..options
            }),
            is_on_common_disk: true,
            segment_bytes: SEGMENT_BYTES,
            turns: self.turns.clone(),
            request_budget: Some(self.requests.clone()),
            message_budget: Some(self.messages.clone()),
            is_created_on_request: true,
            interval_factor: 10,
            detects_slow_leader: false,
            ..Tuning::default()
        }
    }
}

/// Checks that this many groups fit into the process's `limit` of open files, so that a new group
/// is rejected before it takes the descriptors with which the others extend their logs.
pub(crate) fn check_descriptors(limit: u64, groups: usize) -> Result<(), Error> {
    match RESERVED_DESCRIPTORS + GROUP_DESCRIPTORS * groups as u64 {
        needed if needed > limit => Err(Error::TooFewDescriptors { limit, needed }),
        _ => Ok(()),
    }
}
