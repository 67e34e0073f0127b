//! The resources of a host, which the test cluster replaces.

use std::sync::Arc;

use littleraft::disk::Disk;
use littleraft::internal::Host;

/// Announces that a log is about to block. Returns whether it must yield first, after which it
/// continues on another thread.
pub type RequestBlocking = Arc<dyn Fn() -> bool + Send + Sync>;

/// The threads, the disk and the limits of a host.
pub struct Platform {
    /// Runs the tasks.
    pub host: Arc<dyn Host>,
    /// Moves a log away from its Raft thread.
    pub request_blocking: RequestBlocking,
    /// The disk of the host and of all groups, unless it is the real one.
    pub disk: Option<Arc<dyn Disk>>,
    /// The number of files that the process may open.
    pub max_descriptors: u64,
    /// The growth of the journal after which it is trimmed, in bytes.
    pub trim_bytes: usize,
    /// The disk space that is set aside for deletions, in bytes.
    pub reserve_bytes: usize,
}

littleraft_core::impl_debug!(Platform { max_descriptors, trim_bytes });
