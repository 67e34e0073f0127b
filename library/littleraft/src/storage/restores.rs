//! Keeps a replica from starting empty although the operator has restored a backup for it.

use std::path::{Path, PathBuf};

use littleraft_wal::{Disk, Wal};

use super::is_present;
use crate::error::StartError;

/// Fails if the restore into `dir` is incomplete, or has gone into a directory above or inside it.
pub(crate) fn check_no_restore(disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
    let shown = dir.display();
    if is_present(disk, &dir.join("restoring"))? {
        return Err(StartError::Config(format!(
            "the restore into {shown} is incomplete; if it is no longer running, repeat it"
        )));
    }
    // An unreadable directory is reported when it is opened.
    if !matches!(Wal::identity(disk, dir), Ok(None)) {
        return Ok(());
    }
    if is_present(disk, &dir.join("groups"))? && is_present(disk, &dir.join("removed"))? {
        return Err(StartError::Config(format!(
            "{shown} belongs to a host with groups; choose another `data_dir`"
        )));
    }
    let cluster = |dir: &Path| {
        // Without that file, the WAL would list the directory, which may have thousands of groups.
        disk.device(&dir.join("identity")).ok()??;
        Some(Wal::identity(disk, dir).ok()??.cluster)
    };
    let children = disk.list(dir).unwrap_or_default().into_iter().map(|name| dir.join(name));
    let mut nearby = dir.ancestors().skip(1).map(PathBuf::from).chain(children);
    // A restored directory has no cluster until its replica has started.
    match nearby.find(|other| cluster(other) == Some(0)) {
        Some(other) => Err(StartError::Config(format!(
            "{} has a restored backup, or a replica that has never joined, but this replica would \
             start empty in {shown}; use that directory as `data_dir`, or move its files away",
            other.display()
        ))),
        None => Ok(()),
    }
}
