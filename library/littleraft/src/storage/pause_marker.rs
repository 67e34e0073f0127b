//! Keeps a replica whose state has diverged paused after a restart.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft_core::{Codec, ReplicaId};
use littleraft_wal::Disk;
use minicbor::{Decode, Encode};

use super::is_present;
use crate::error::{StartError, StorageError};
use crate::state_machine::replicated::digests::{DigestReport, Divergence};

/// The name of the file in the data directory. An operator deletes it to end the pause.
const FILE_NAME: &str = "refuted";
const FILE_BYTES_MAX: usize = 1 << 10;

/// The location of the file that records why a replica's state must not be used.
pub(crate) struct PauseMarker {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    directory_id: u64,
}

/// A repair keeps the file but changes the directory id, which makes the file obsolete.
#[derive(Encode, Decode)]
struct Contents {
    #[n(0)]
    directory_id: u64,
    #[n(1)]
    divergence: Divergence,
}

impl PauseMarker {
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: &Path, directory_id: u64) -> Self {
        Self { disk, path: data_dir.join(FILE_NAME), directory_id }
    }

    /// Returns whether `data_dir` has the file, which may be obsolete.
    pub(super) fn exists(disk: &dyn Disk, data_dir: &Path) -> Result<bool, StartError> {
        is_present(disk, &data_dir.join(FILE_NAME))
    }

    /// Returns the stored divergence, or removes an obsolete one. That of a corrupt file has no
    /// details.
    pub(crate) fn read(&self) -> Result<Option<Divergence>, StartError> {
        if !is_present(&*self.disk, &self.path)? {
            return Ok(None);
        }
        let bytes = self.disk.read_file(&self.path, FILE_BYTES_MAX).map_err(StorageError::from)?;
        Ok(match Contents::from_bytes(bytes.into()) {
            Ok(stored) if stored.directory_id == self.directory_id => Some(stored.divergence),
            Ok(_) => self.remove().map(|()| None).map_err(StorageError::from)?,
            Err(_) => Some(Divergence {
                ours: DigestReport::default(),
                agreed_at: 0,
                peer: ReplicaId(0),
                is_proven: true,
                is_decided: false,
            }),
        })
    }

    pub(crate) fn write(&self, divergence: Divergence) -> io::Result<()> {
        let contents = Contents { directory_id: self.directory_id, divergence };
        self.disk.replace_file(&self.path, &contents.to_bytes())
    }

    /// If a crash brings the file back, the reason for its removal applies again.
    pub(crate) fn remove(&self) -> io::Result<()> {
        self.disk.remove(&self.path)
    }
}
