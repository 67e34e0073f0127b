//! Reclaims disk space after a backlog has drained.
//!
//! The library keeps two snapshots, and takes a new snapshot only after the log has grown by a
//! certain amount. If the queue becomes idle, snapshots that still contain the drained backlog
//! would stay on disk for days, so this module replaces them.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use littleraft::config::Config;
use tokio::time::sleep;

use crate::machine::Command;
use crate::service::{Failure, Service};

/// The size of a WAL segment. Some segments are always preallocated.
const SEGMENT_BYTES: u64 = 8 << 20;
/// The range for the snapshot threshold. A snapshot is taken when the log has grown by the size of
/// the last snapshot, clamped to this range.
const GROWTH_BYTES: RangeInclusive<usize> = 4 << 20..=64 << 20;
/// Snapshots up to this size are not replaced just to reclaim disk space.
const RECLAIM_THRESHOLD_BYTES: usize = 16 << 20;
/// The interval between checks of the backlog size.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Returns a configuration with the WAL segment size and the snapshot threshold.
pub fn config() -> Config {
    let mut config = Config::default();
    config.segment_bytes = Some(SEGMENT_BYTES);
    config.snapshot_bytes = GROWTH_BYTES;
    config
}

/// Replaces the snapshots whenever a backlog has drained. Runs until the replica stops.
pub async fn reclaim_space(service: Arc<Service>, peak_bytes: Arc<AtomicUsize>) {
    while service.replica.status().stopped.is_none() {
        sleep(POLL_INTERVAL).await;
        let Ok(read) = service
            .replica
            .read_stale(|machine| machine.jobs.bytes())
            .await
        else {
            continue;
        };
        let peak = peak_bytes.load(Relaxed);
        let bytes = read.value;
        // If replacing the snapshots fails, the peak size is not reset, so the next iteration tries
        // again.
        if peak > RECLAIM_THRESHOLD_BYTES
            && bytes < peak / 4
            && replace_snapshots(&service).await.is_ok()
        {
            peak_bytes.store(bytes, Relaxed);
        }
    }
}

/// Replaces both snapshots that the library keeps. A no-op entry is proposed before each snapshot,
/// because a new snapshot requires a new log entry.
async fn replace_snapshots(service: &Service) -> Result<(), Failure> {
    for _ in 0..2 {
        service.propose(Command::Nothing).await?;
        service.replica.take_snapshot().await?;
    }
    Ok(())
}
