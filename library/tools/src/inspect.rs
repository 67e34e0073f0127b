//! Inspects the data directory of a replica before it starts.

use std::path::Path;

use littleraft::error::{StartError, StorageError};
use littleraft::storage::{Identity, Storage};
use littleraft_node::{Repairer, WalStorage};
use littleraft_wal::{CorruptDirectory, RealDisk};

use crate::RecoverError;

/// Returns the identity of the log in `data_dir`, or `None` if there is no log.
///
/// # Errors
/// Fails if the identity is corrupt or cannot be read.
pub fn identity(data_dir: &Path) -> Result<Option<Identity>, StorageError> {
    WalStorage::new(data_dir).identity()
}

/// Returns the identity in the member file, which outlives the log. `member_dir` is `data_dir`,
/// unless the replica has a custom [layout](littleraft::Builder::layout).
///
/// # Errors
/// Fails if the member file shows that the volume is not mounted.
pub fn former_identity(member_dir: &Path, data_dir: &Path) -> Result<Option<Identity>, StartError> {
    let mut repairer = Repairer::new(member_dir);
    repairer.log_dir = data_dir.into();
    Ok(repairer.member_file()?.map(|file| file.identity))
}

/// Deletes the log of a stopped replica if it is empty, so that the directory can be used with
/// another id. Returns whether it was empty.
///
/// # Errors
/// Fails if the replica is running, or on an I/O error.
pub fn discard_empty_log(data_dir: &Path) -> Result<bool, RecoverError> {
    Ok(CorruptDirectory::read(&RealDisk, data_dir)?.reset_if_empty(&RealDisk, data_dir)?)
}
