//! Keeps a replica from starting again if its state has diverged or belongs to a duplicate cluster,
//! because such a state must not be served to clients or sent to other replicas.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use littleraft_wal::Disk;

use super::is_present;
use super::pause_marker::PauseMarker;
use crate::error::{FatalCause, StartError, StopReason};

/// A file in the data directory, which records a member of the cluster that this one duplicates.
const DUPLICATE: &str = "duplicate";
/// A file in the data directory, which records a member of the cluster that this one replaces.
const PREDECESSOR: &str = "predecessor";
/// A file in the data directory, which records the index at which the state has diverged.
const DIVERGED: &str = "diverged";

/// The location of the file that records why a replica must not start again.
#[derive(Clone)]
pub struct StopMarker {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The data directory.
    pub dir: PathBuf,
}
littleraft_core::impl_debug!(StopMarker { dir });

impl StopMarker {
    /// Writes the file, if `reason` requires an operator's decision.
    pub(crate) fn record(&self, reason: &StopReason) {
        let written = match reason.fatal_cause() {
            Some(FatalCause::Diverged { index }) => self.write_marker(DIVERGED, *index),
            Some(FatalCause::ClusterConflict { peer }) => self.write_marker(DUPLICATE, peer.0),
            Some(FatalCause::PredecessorRunning { peer }) => self.write_marker(PREDECESSOR, peer.0),
            _ => return,
        };
        if let Err(error) = written {
            tracing::warn!(%error, "cannot record that this member must not start again");
        }
    }

    /// # Errors
    /// Fails if an earlier run has written the file, or may have.
    pub fn check(&self) -> Result<(), StartError> {
        if let Some((index, marker)) = self.read_marker(DIVERGED)? {
            let reason = FatalCause::Diverged { index }.into();
            return Err(FatalCause::Blocked { reason, marker }.into());
        }
        if let Some((peer, marker)) = self.read_marker(DUPLICATE)? {
            let reason = FatalCause::ClusterConflict { peer: peer.into() }.into();
            return Err(FatalCause::Blocked { reason, marker }.into());
        }
        if let Some((peer, marker)) = self.read_marker(PREDECESSOR)? {
            let reason = FatalCause::PredecessorRunning { peer: peer.into() }.into();
            return Err(FatalCause::Blocked { reason, marker }.into());
        }
        Ok(())
    }

    /// Like [`check`](Self::check), for a replica that is to continue without its peers.
    ///
    /// # Errors
    /// Also fails if a comparison has paused the replica, because no peer could end that pause.
    pub fn check_survivor(&self) -> Result<(), StartError> {
        self.check()?;
        if PauseMarker::exists(&*self.disk, &self.dir)? {
            return Err(StartError::Config(
                "this replica is paused because its state has diverged; choose another survivor, \
                 or accept its state by deleting the file `refuted` in its data directory"
                    .into(),
            ));
        }
        Ok(())
    }

    /// Returns the number in a marker file, which is only used in messages, and the file's path.
    fn read_marker(&self, name: &str) -> Result<Option<(u64, PathBuf)>, StartError> {
        let path = self.dir.join(name);
        if !is_present(&*self.disk, &path)? {
            return Ok(None);
        }
        let text = self.disk.read_file(&path, 20).unwrap_or_default();
        let number = String::from_utf8_lossy(&text).parse().unwrap_or(0);
        Ok(Some((number, path)))
    }

    fn write_marker(&self, name: &str, number: u64) -> io::Result<()> {
        let path = self.dir.join(name);
        self.disk.replace_file(&path, number.to_string().as_bytes())
    }
}
