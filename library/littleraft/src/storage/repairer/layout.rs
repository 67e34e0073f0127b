//! Rejects directories in which a repair would fail, or would destroy an application's file.

use std::fs;
use std::path::{self, Path, PathBuf};

use littleraft_wal::Disk;

use super::Repairer;
use crate::error::StartError;
use crate::storage::{device, is_present};

impl Repairer {
    /// Checks the layout before any file is created.
    pub(crate) fn check_layout(&self) -> Result<(), StartError> {
        let has_file = |name| is_present(&*self.disk, &self.dir.join(name));
        let is_new = !has_file("lock")? && !has_file("identity")?;
        if let Some(file) = self.foreign_copy().filter(|_| is_new) {
            return Err(StartError::Config(format!(
                "{} would be overwritten; move it, or give the replica its own `data_dir`",
                file.display()
            )));
        }
        let Some(state) = self.state.as_deref().map(resolve) else {
            return Ok(());
        };
        let problem = if resolve(&self.dir).join("snapshots").starts_with(&state) {
            "contains the replica's other files"
        } else if is_mount_point(&*self.disk, &state)? {
            "is a mount point"
        } else {
            return Ok(());
        };
        Err(StartError::Config(format!(
            "the state directory {} {problem}, so a repair could not move it aside; set \
             `state_dir` to a subdirectory of its own",
            state.display()
        )))
    }
}

/// Returns whether `dir` exists, and is on another file system than its parent.
///
/// # Errors
/// Fails if either is inaccessible.
pub fn is_mount_point(disk: &dyn Disk, dir: &Path) -> Result<bool, StartError> {
    let Some(own) = device(disk, dir)? else {
        return Ok(false);
    };
    match path::absolute(dir).ok().as_deref().and_then(Path::parent) {
        Some(parent) => Ok(device(disk, parent)? != Some(own)),
        None => Ok(true),
    }
}

/// Returns the canonical form of a path that may not exist yet. It uses the real file system,
/// because a durable state machine is repaired only there.
fn resolve(path: &Path) -> PathBuf {
    let path = path::absolute(path).unwrap_or_else(|_| path.into());
    let rebase = |base: &Path| {
        let rest = path.strip_prefix(base).ok()?;
        Some(fs::canonicalize(base).ok()?.join(rest))
    };
    path.ancestors().find_map(rebase).unwrap_or(path)
}
