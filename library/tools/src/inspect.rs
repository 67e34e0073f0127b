//! Inspects the data directory of a replica before it starts.

use std::path::Path;

use littleraft::error::StartError;
use littleraft::internal::Repairer;
use littleraft::membership::Member;
use littleraft_core::Identity;
use littleraft_wal::{RealDisk, Wal};

use crate::RecoverError;

/// Returns the identity of the log in `data_dir`, or `None` if there is no log. Its cluster id is
/// zero if the replica has not entered a cluster.
///
/// # Errors
/// Fails if the identity is corrupt or cannot be read.
pub fn identity(data_dir: &Path) -> Result<Option<Identity>, RecoverError> {
    Ok(Wal::identity(&RealDisk, data_dir)?)
}

/// Returns the replica's own entry in the member file, which outlives the log.
///
/// # Errors
/// Returns [`StartError::NotMounted`] if the member file records that `data_dir` was a mount point,
/// and it no longer is one. Also fails if the member file cannot be read.
pub fn former_member(data_dir: &Path) -> Result<Option<Member>, StartError> {
    let file = Repairer::new(data_dir).member_file()?;
    Ok(file.and_then(|file| file.members.member(file.identity.replica).map(Member::from)))
}
