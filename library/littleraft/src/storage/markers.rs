//! The small files in the data directory that restrict how a replica may start again.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use littleraft_core::{Codec, ReplicaId};
use littleraft_wal::Disk;
use minicbor::{Decode, Encode};

use super::{Storage, is_present};
use crate::error::{FatalCause, StartError, StopReason, StorageError};
use crate::state_machine::raw::{Kind, RawStateMachine};
use crate::state_machine::replicated::digests::{DigestReport, Divergence};

/// Blocks the start, and records the index at which the state has diverged.
const DIVERGED: &str = "diverged";
/// Blocks the start, and records a member of the cluster that this one duplicates.
const DUPLICATE: &str = "duplicate";
/// Blocks the start, and records a member of the cluster that this one replaces.
const PREDECESSOR: &str = "predecessor";
/// Keeps the replica paused, until a comparison or an operator deletes it.
const REFUTED: &str = "refuted";
/// Distinguishes a directory whose state is on disk from one that has lost its snapshots.
const DURABLE: &str = "durable";
const FILE_BYTES_MAX: usize = 1 << 10;

/// The location of the files.
#[derive(Clone)]
pub struct Markers {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The data directory.
    pub dir: PathBuf,
}
littleraft_core::impl_debug!(Markers { dir });

/// The contents of [`REFUTED`]. A repair changes the directory id, which makes the file obsolete.
#[derive(Encode, Decode)]
struct Pause {
    #[n(0)]
    directory_id: u64,
    #[n(1)]
    divergence: Divergence,
}

impl Markers {
    /// Blocks the next start, if `reason` requires an operator's decision.
    pub(crate) fn record_stop(&self, reason: &StopReason) {
        let (name, number) = match reason.fatal_cause() {
            Some(FatalCause::Diverged { index }) => (DIVERGED, *index),
            Some(FatalCause::ClusterConflict { peer }) => (DUPLICATE, peer.0),
            Some(FatalCause::PredecessorRunning { peer }) => (PREDECESSOR, peer.0),
            _ => return,
        };
        if let Err(error) = self.write(name, Some(number.to_string().as_bytes())) {
            tracing::warn!(%error, "cannot record that this member must not start again");
        }
    }

    /// Fails if an earlier run has blocked the start, or may have.
    pub(crate) fn check_start(&self) -> Result<(), StartError> {
        self.check_absent(DIVERGED, |index| FatalCause::Diverged { index })?;
        self.check_absent(DUPLICATE, |peer| FatalCause::ClusterConflict { peer: peer.into() })?;
        self.check_absent(PREDECESSOR, |peer| FatalCause::PredecessorRunning { peer: peer.into() })
    }

    /// Checks a replica that is to continue without its peers.
    ///
    /// # Errors
    /// Fails if its start is blocked, or if it is paused, because no peer could end that pause.
    pub fn check_survivor(&self) -> Result<(), StartError> {
        self.check_start()?;
        if self.exists(REFUTED)? {
            return Err(StartError::Config(
                "this replica is paused because its state has diverged; choose another survivor, \
                 or accept its state by deleting the file `refuted` in its data directory"
                    .into(),
            ));
        }
        Ok(())
    }

    /// Returns the stored divergence, or removes an obsolete one. That of a corrupt file has no
    /// details.
    pub(crate) fn read_pause(&self, directory_id: u64) -> Result<Option<Divergence>, StartError> {
        if !self.exists(REFUTED)? {
            return Ok(None);
        }
        let bytes = self.read(REFUTED).map_err(StorageError::from)?;
        Ok(match Pause::from_bytes(bytes.into()) {
            Ok(stored) if stored.directory_id == directory_id => Some(stored.divergence),
            Ok(_) => self.write(REFUTED, None).map(|()| None).map_err(StorageError::from)?,
            Err(_) => Some(Divergence {
                ours: DigestReport::default(),
                agreed_at: 0,
                peer: ReplicaId(0),
                is_proven: true,
                is_decided: false,
            }),
        })
    }

    /// Records a pause, or its end. If a crash undoes that end, its reason applies again.
    pub(crate) fn write_pause(
        &self,
        directory_id: u64,
        pause: Option<Divergence>,
    ) -> io::Result<()> {
        let contents = pause.map(|divergence| Pause { directory_id, divergence }.to_bytes());
        self.write(REFUTED, contents.as_deref())
    }

    /// Records the kind of `M`. Fails if it is in memory, and only a state on disk has the entries
    /// before the log, because a repair would then move intact data aside.
    pub(crate) fn check_kind<M: RawStateMachine>(&self, data: &Storage) -> Result<(), StartError> {
        let saved = data.snapshot.as_ref().map_or(0, |snapshot| snapshot.position.index);
        if self.exists(DURABLE)? == M::Kind::IS_DURABLE {
            return Ok(());
        } else if !M::Kind::IS_DURABLE && saved < data.restored.base.position.index {
            return Err(StartError::Config(format!(
                "the state of {} is on disk, but this state machine is in memory; nothing was \
                 changed; use `start_durable`, or choose a new `data_dir` while a majority runs, \
                 so that the replica copies its state",
                self.dir.display()
            )));
        }
        // The replica must start even on a full disk, and the next start tries again.
        if let Err(error) = self.write(DURABLE, M::Kind::IS_DURABLE.then_some(&[])) {
            tracing::warn!(%error, "cannot record whether the state is on disk");
        }
        Ok(())
    }

    /// The number in the file is only used in the message.
    fn check_absent(&self, name: &str, cause: fn(u64) -> FatalCause) -> Result<(), StartError> {
        if !self.exists(name)? {
            return Ok(());
        }
        let text = self.read(name).unwrap_or_default();
        let reason = cause(String::from_utf8_lossy(&text).parse().unwrap_or(0)).into();
        Err(FatalCause::Blocked { reason, marker: self.dir.join(name) }.into())
    }

    fn exists(&self, name: &str) -> Result<bool, StartError> {
        is_present(&*self.disk, &self.dir.join(name))
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.disk.read_file(&self.dir.join(name), FILE_BYTES_MAX)
    }

    /// Replaces a file or, with `None`, removes it.
    fn write(&self, name: &str, contents: Option<&[u8]>) -> io::Result<()> {
        let path = self.dir.join(name);
        contents.map_or_else(|| self.disk.remove(&path), |all| self.disk.replace_file(&path, all))
    }
}
