//! The directory of a durable state machine.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use little_raft_engine::error::StorageError;
use little_raft_engine::raw::RawStateMachine;

use super::Builder;

/// A custom directory layout, which replaces `<data_dir>/state`.
pub(super) struct Layout {
    /// The member's directory, which contains the data directory and the state.
    pub(super) dir: PathBuf,
    /// The files and directories that a repair of the state moves aside.
    pub(super) state: Vec<PathBuf>,
}

impl<M: RawStateMachine> Builder<M> {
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
    create_all(dir).map_err(|error| {
        let text = format!("cannot create {}: {error}", dir.display());
        io::Error::new(error.kind(), text).into()
    })
}

fn create_all(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.map_or(Ok(()), create_all)?;
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && dir.is_dir() => {}
        created => created?,
    }
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}
