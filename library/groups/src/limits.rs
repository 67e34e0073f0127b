//! The resource limits per group and per process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_lock::Semaphore;
use futures_util::FutureExt;
use littleraft::config::Timing;
use littleraft::internal::{Budget, SharedLimits, SnapshotPermit, Tuning};
use littleraft_core::Config;
use parking_lot::Mutex;

use crate::error::Error;
use crate::options::Options;

/// The timeouts of a group can be long, because the transport detects the failure of a host.
pub(crate) const TIMING: Timing =
    Timing { heartbeat: Duration::from_secs(1), election: Duration::from_secs(3) };
/// No host fails before the first election, so a start waits for this timeout. It can be short,
/// because the voters that still have a leader reject a pre-vote.
const INITIAL_TIMING: Timing =
    Timing { heartbeat: Duration::from_millis(50), election: Duration::from_millis(200) };

/// The size of a group's cache of committed entries, its write buffer and its first segment.
const BUFFER_BYTES: usize = 128 << 10;
/// The size of the entries that may be in flight to one follower, or to the leader. All groups
/// share the connection, so they wait for these entries too.
const IN_FLIGHT_BYTES: usize = 1 << 20;

/// The files that a group with a small state keeps open: its lock, its manifest and its segments.
const GROUP_DESCRIPTORS: u64 = 16;
/// The descriptors that are left for connections, snapshots and the application.
const RESERVED_DESCRIPTORS: u64 = 256;

/// Returns the limits of one group.
pub(crate) fn tuning() -> Tuning {
    Tuning {
        raft: Box::new(|config| Config {
            max_in_flight_bytes: IN_FLIGHT_BYTES,
            max_cache_bytes: config.max_cache_bytes.min(BUFFER_BYTES),
            ..config
        }),
        wal: Box::new(|options| littleraft_wal::Options {
            first_segment_bytes: BUFFER_BYTES as u64,
            buffer_bytes: BUFFER_BYTES,
            tail_bytes: BUFFER_BYTES,
            ..options
        }),
        is_on_common_disk: true,
        initial_timing: Some(INITIAL_TIMING),
        interval_factor: 10,
        detects_slow_leader: false,
        ..Tuning::default()
    }
}

/// Returns the limits of the process.
pub(crate) fn shared_limits(options: &Options) -> Arc<SharedLimits> {
    // Saves and each recipient have their own permits, so that a hung host delays no other.
    let semaphores = Mutex::new(BTreeMap::<_, Arc<Semaphore>>::new());
    let count = options.concurrent_snapshots;
    Arc::new(SharedLimits {
        requests: Budget::new(options.pending_bytes),
        messages: Budget::new(options.pending_bytes),
        snapshot_permit: Box::new(move |recipient| {
            let mut semaphores = semaphores.lock();
            let permits =
                semaphores.entry(recipient).or_insert_with(|| Semaphore::new(count).into());
            permits.acquire_arc().map(|permit| Box::new(permit) as SnapshotPermit).boxed()
        }),
        unsaved: Arc::default(),
        next_comparison: Mutex::default(),
    })
}

/// Checks that this many groups fit into the process's `limit` of open files, so that a new group
/// is rejected before it takes the descriptors with which the others extend their logs.
pub(crate) fn check_descriptors(limit: u64, groups: usize) -> Result<(), Error> {
    match RESERVED_DESCRIPTORS + GROUP_DESCRIPTORS * groups as u64 {
        needed if needed > limit => Err(Error::TooFewDescriptors { limit, needed }),
        _ => Ok(()),
    }
}
