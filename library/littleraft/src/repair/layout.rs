//! Rejects directories in which a repair would fail, or would destroy an application's file.

use std::fs;
use std::path::{self, Path, PathBuf};

use super::Repairer;
use crate::error::StartError;

impl Repairer {
    /// Checks the layout before any file is created.
    pub(crate) fn check_layout(&self) -> Result<(), StartError> {
        let is_new = !["lock", "identity"]
            .iter()
            .any(|name| self.disk.device(&self.dir.join(name)).is_some());
        if let Some(file) = self.foreign_inner_copy().filter(|_| is_new) {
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
        } else if self.is_mount_point(&state) {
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

    pub(super) fn is_mount_point(&self, dir: &Path) -> bool {
        let parent = path::absolute(dir)
            .ok()
            .and_then(|dir| self.disk.device(dir.parent()?));
        let own = self.disk.device(dir);
        own.is_some() && own != parent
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
