//! Keeps the files of a replica small once a backlog is gone.
//!
//! The library takes a snapshot when the log has grown by so many bytes, and keeps two. In a quiet queue, those of the backlog would stay
//! for days.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use apps_group::ReplicaOptions;
use little_raft::Builder;
use little_raft::internals::WalStorage;
use little_raft_wal::{Options, RealDisk};
use tokio::time::sleep;

use crate::machine::{Command, Machine};
use crate::service::{Failure, Service};

/// The size of the log's files. Some are always there for the next entries.
const SEGMENT_BYTES: u64 = 8 << 20;
/// How much the log grows before the next snapshot: as much as the last one has, within these bounds.
const GROWTH_BYTES: RangeInclusive<usize> = 4 << 20..=64 << 20;
/// Snapshots of this size may stay, whatever has become of their jobs.
const KEPT_BYTES: usize = 16 << 20;
/// Time between two looks at the jobs.
const PAUSE: Duration = Duration::from_secs(60);

/// Sets the sizes of a replica's files.
pub fn set(replica: Builder<Machine>, options: &ReplicaOptions) -> Builder<Machine> {
    let sizes = Options {
        segment_bytes: SEGMENT_BYTES,
        ..Options::default()
    };
    let storage = WalStorage::on(Arc::new(RealDisk), &options.data_dir, sizes);
    replica
        .storage(storage)
        .options(|options| options.snapshot_bytes = GROWTH_BYTES)
}

/// Replaces the snapshots of each backlog that is gone, as long as the replica runs.
pub async fn give_back(service: Arc<Service>, peak_bytes: Arc<AtomicUsize>) {
    while service.replica.status().stopped.is_none() {
        sleep(PAUSE).await;
        let Ok(found) = service.replica.read_stale(|machine| machine.jobs.bytes()).await else {
            continue;
        };
        let (peak, bytes) = (peak_bytes.load(Relaxed), found.value);
        // After a failure the peak is unchanged, so the next round tries again.
        if peak > KEPT_BYTES && bytes < peak / 4 && replace_snapshots(&service).await.is_ok() {
            peak_bytes.store(bytes, Relaxed);
        }
    }
}

/// Replaces both snapshots that the library keeps. Each new snapshot needs a new entry.
async fn replace_snapshots(service: &Service) -> Result<(), Failure> {
    for _ in 0..2 {
        service.propose(Command::Nothing).await?;
        service.replica.take_snapshot().await?;
    }
    Ok(())
}
