//! Finds the member that a data directory belongs to, before its replica starts.

use std::path::Path;
use std::sync::Arc;

use littleraft::error::StartError;
use littleraft::internal::Repairer;
use littleraft::membership::{Member, ReplicaId};
use littleraft_wal::{RealDisk, Wal};

use super::error::Error;
use super::log::read_log;

/// Returns the id of the replica whose log is in `data_dir`, or `None` if there is no log or the
/// replica has not entered a cluster. It does not read the log's entries.
///
/// # Errors
/// Fails if the log's identity is corrupt or cannot be read.
pub fn member_id(data_dir: &Path) -> Result<Option<ReplicaId>, Error> {
    let identity = Wal::identity(&RealDisk, data_dir)?;
    Ok(identity.filter(|identity| identity.joined_cluster().is_some()).map(|own| own.replica))
}

/// Returns the member that a restore has created in `data_dir`, or `None` if there is none or it
/// has entered its cluster.
///
/// # Errors
/// Fails if the replica is running, or its log is corrupt or cannot be read.
pub fn restored_member(data_dir: &Path) -> Result<Option<Member>, Error> {
    let log = read_log(Arc::new(RealDisk), data_dir)?;
    let Some(log) = log.filter(|log| log.identity().joined_cluster().is_none()) else {
        return Ok(None);
    };
    let base = &log.restored().base;
    let own = base.membership.member(log.identity().replica).filter(|_| base.position.index > 0);
    Ok(own.map(Member::from))
}

/// Returns the replica's own entry in the member file, which outlives the log.
///
/// # Errors
/// Returns [`StartError::Io`] if the member file cannot be read. Returns another error if it
/// records that `data_dir` was a mount point, and it no longer is one.
pub fn former_member(data_dir: &Path) -> Result<Option<Member>, StartError> {
    let file = Repairer::new(data_dir).member_file()?;
    Ok(file.and_then(|file| file.members.member(file.identity.replica).map(Member::from)))
}
