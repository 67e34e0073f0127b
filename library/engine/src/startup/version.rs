//! Prevents a replica from starting if its binary does not support the cluster version recorded in
//! its data.

use crate::error::{StartError, StorageError};
use crate::startup::reconcile::Reconciled;
use crate::storage::LogReader;

/// The number of bytes of entries that are read at once.
const READ_BYTES_MAX: usize = 1 << 20;

/// Checks that this binary supports the cluster version that results from applying all entries that
/// are known to be committed.
pub(super) fn check_log(
    recovery: &Reconciled,
    reader: &dyn LogReader,
    binary_version: u32,
) -> Result<(), StartError> {
    let mut versions = recovery.sessions.versions.clone();
    let mut next = recovery.at.position.index + 1;
    let committed = recovery.restored.hard_state.committed;
    while next <= committed {
        let entries = reader.entries(next, committed, READ_BYTES_MAX)?;
        if entries.is_empty() {
            return Err(
                StorageError::fatal(format!("entry {next} is missing from the log")).into(),
            );
        }
        next += entries.len() as u64;
        if entries.iter().any(|entry| versions.apply(entry).is_none()) {
            // Stop checking here. The applier will report the invalid entry when it tries to apply
            // that entry.
            break;
        }
    }
    check(versions.cluster(), binary_version)
}

pub(super) fn check(cluster_version: u32, binary_version: u32) -> Result<(), StartError> {
    if cluster_version > binary_version {
        return Err(StartError::BinaryTooOld {
            binary_version,
            cluster_version,
        });
    }
    Ok(())
}
