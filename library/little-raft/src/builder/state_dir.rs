//! The directory of a durable state machine.

use std::io;
use std::path::{Path, PathBuf};

use little_raft_engine::error::StorageError;
use little_raft_engine::raw::RawStateMachine;
use little_raft_wal::{Disk, RealDisk};

use super::Builder;

/// A custom directory layout, which replaces `<data_dir>/state`.
pub(super) struct Layout {
    /// The member's directory, which contains the data directory and the state.
    pub(super) dir: PathBuf,
    /// The files and directories that a repair of the state moves aside.
    pub(super) state: Vec<PathBuf>,
}

impl<M: RawStateMachine> Builder<M> {
    /// Lets a durable state machine share the directory `dir` with the log and with other files of
    /// the application. [`data_dir`](Self::data_dir) must be a subdirectory of `dir`.
    ///
    /// The state machine is opened in `dir` itself, which the library does not create. A repair of
    /// the state moves only the paths in `state` aside, in the given order. The member file is next
    /// to `dir`.
    pub fn layout(
        mut self,
        dir: impl Into<PathBuf>,
        state: impl IntoIterator<Item = PathBuf>,
    ) -> Self {
        let (dir, state) = (dir.into(), state.into_iter().collect());
        self.layout = Some(Layout { dir, state });
        self
    }

    /// Returns the directory that the factory receives.
    pub(super) fn state_dir(&self) -> PathBuf {
        match &self.layout {
            Some(layout) => layout.dir.clone(),
            None => self.chosen_data_dir().join("state"),
        }
    }
}

/// Durably creates a directory and its missing parents, accessible only to their owner.
pub(super) fn create(dir: &Path) -> Result<(), StorageError> {
    RealDisk.create_dir(dir).map_err(|error| {
        let text = format!("cannot create {}: {error}", dir.display());
        io::Error::new(error.kind(), text).into()
    })
}
