//! Inspects the log of a running or stopped replica.

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use littleraft::Replica;
use littleraft::disk::{Disk, MemoryDisk, RealDisk};
use littleraft::raw::RawStateMachine;
use littleraft_wal::{OfflineWal, Options};

use super::until_some;

/// Returns whether the entry at `index` has been compacted.
pub fn is_compacted<M: RawStateMachine>(replica: &Replica<M>, index: u64) -> bool {
    index < replica.status().first_index
}

/// Returns the indices of all entries in a running replica's directory, even unapplied ones.
pub fn stored_indices(dir: &Path) -> RangeInclusive<u64> {
    let copy = until_some("a consistent copy of the log", || {
        let disk = Arc::new(copy_log(dir).ok()?);
        OfflineWal::read(disk, dir, Options::default()).ok()?
    });
    copy.restored().base.position.index + 1..=copy.restored().last
}

fn copy_log(dir: &Path) -> io::Result<MemoryDisk> {
    let copy = MemoryDisk::new();
    copy.create_dir(dir)?;
    for name in RealDisk.list(dir)? {
        if name == "identity" || name == "manifest" || name.ends_with(".wal") {
            let path = dir.join(name);
            copy.replace_file(&path, &std::fs::read(&path)?)?;
        }
    }
    Ok(copy)
}

/// Reads the data directory of a stopped replica.
pub fn offline_log(disk: impl Disk, dir: impl AsRef<Path>) -> OfflineWal {
    OfflineWal::read(Arc::new(disk), dir.as_ref(), Options::default())
        .expect("log should be intact")
        .expect("log should exist")
}
