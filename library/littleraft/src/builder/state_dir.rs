//! The directory of a durable state machine.

use std::path::{Path, PathBuf};
use std::{fs, io};

use littleraft_engine::error::StorageError;
use littleraft_engine::raw::RawStateMachine;
use littleraft_wal::{Disk, RealDisk};

use super::Builder;

/// A file in the data directory, which shows that the state machine has started without data.
const STARTED_EMPTY: &str = "state-started-empty";

/// A custom directory layout, which replaces `<data_dir>/state`.
pub(super) struct Layout {
    /// The member's directory, which contains the data directory and the state.
    pub(super) dir: PathBuf,
    /// The files and directories that a repair moves aside.
    pub(super) state: Vec<PathBuf>,
}

impl<M: RawStateMachine> Builder<M> {
    /// Sets the directory of a durable state machine. Defaults to `state` in the
    /// [`data_dir`](Self::data_dir).
    ///
    /// The library creates the directory, and renames it during a repair, so it must not
    /// be a mount point or contain unrelated files.
    pub fn state_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.state_dir = Some(dir.into());
        self
    }

    /// Makes the existing state of this replica the initial state of a new cluster. The state is
    /// whatever the factory returns or opens at the first start, and is never imported again.
    ///
    /// The replica must be the only initial member, or be
    /// [initialized](crate::Replica::initialize). Members that are added later receive a snapshot.
    /// On a replica that joins a cluster, this setting has no effect, so all replicas can share it.
    /// If that replica has existing state, it stops with
    /// [`ExistingState`](crate::error::StartError::ExistingState).
    pub fn import(mut self) -> Self {
        self.imports = true;
        self
    }

    /// Lets a durable state machine share the directory `dir` with the log and with other files of
    /// the application. [`data_dir`](Self::data_dir) must be a subdirectory of `dir`.
    ///
    /// The state machine is opened in `dir` itself, which the library does not create. A repair
    /// moves only the log and the paths in `state` aside, the latter in the given order. The member
    /// file is next to `dir`.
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
    pub(super) fn chosen_state_dir(&self) -> PathBuf {
        match (&self.layout, &self.state_dir) {
            (Some(layout), _) => layout.dir.clone(),
            (None, Some(dir)) => dir.clone(),
            (None, None) => self.chosen_data_dir().join("state"),
        }
    }

    /// Creates the state directory, and records whether it is empty before the state machine opens
    /// it. Afterward, its files no longer show whether it contains data.
    pub(super) fn prepare_state_dir(&mut self) -> Result<(), StorageError> {
        let (dir, data_dir) = (self.chosen_state_dir(), self.chosen_data_dir());
        create(&dir)?;
        let marker = data_dir.join(STARTED_EMPTY);
        if !marker.exists() && fs::read_dir(dir)?.next().is_none() {
            create(&data_dir)?;
            RealDisk.replace_file(&marker, &[])?;
        }
        self.has_existing_state = !marker.exists();
        Ok(())
    }
}

/// Durably creates a directory and its missing parents, accessible only to their owner.
pub(super) fn create(dir: &Path) -> Result<(), StorageError> {
    RealDisk.create_dir(dir).map_err(|error| {
        let text = format!("cannot create {}: {error}", dir.display());
        io::Error::new(error.kind(), text).into()
    })
}
