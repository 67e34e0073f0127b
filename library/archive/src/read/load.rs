//! Loads the snapshot from which a replay starts. If that snapshot is corrupt, an older snapshot is
//! loaded instead.

use std::io;

use littleraft::raw::RawStateMachine;
use littleraft_tools::replay::Replay;

use super::candidate::Candidate;
use super::target::RecoveryTarget;
use crate::archive::Archive;
use crate::error::{ArchiveError, Result};
use crate::names::{SegmentName, SnapshotName, TimelineId};
use crate::snapshot::{Manifest, Parts};

impl Archive {
    /// Loads the newest intact snapshot that is not newer than `newest`, calling `new` to create a
    /// state machine for each attempt. Also returns the first segment to replay, and the snapshot
    /// that was used.
    pub(super) fn load_intact<M: RawStateMachine>(
        &self,
        new: &mut dyn FnMut() -> io::Result<M>,
        from: &Candidate,
        newest: SnapshotName,
    ) -> Result<(Replay<M>, SegmentName, SnapshotName)> {
        let snapshots = from.snapshots.iter().rev().filter(|name| **name <= newest);
        let mut corruption = None;
        for snapshot in snapshots {
            if let Some(error) = &corruption {
                tracing::warn!("falling back to an older snapshot: {error}");
            }
            match self.load(new, from.id, *snapshot) {
                Ok((replay, first)) => return Ok((replay, first, *snapshot)),
                Err(error) if is_corruption(&error) => corruption = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(corruption.unwrap_or_else(|| ArchiveError::Empty(self.bucket.url.to_string())))
    }

    fn load<M: RawStateMachine>(
        &self,
        new: &mut dyn FnMut() -> io::Result<M>,
        timeline: TimelineId,
        snapshot: SnapshotName,
    ) -> Result<(Replay<M>, SegmentName)> {
        let object = snapshot.path(timeline);
        let manifest: Manifest = self.bucket.read(&object)?;
        if snapshot.is_inherited {
            let source = self.replay_with(new, RecoveryTarget::BeginOf(timeline))?;
            let replay = source
                .replay
                .into_restored()
                .map_err(ArchiveError::Replay)?;
            return Ok((replay, manifest.first_segment));
        }
        let parts = Parts::new(self.bucket.clone(), timeline, manifest.started_at);
        let stream = parts.download(manifest.parts);
        let replay = Replay::begin(new()?, manifest.position, stream).map_err(|error| {
            // Return download errors unchanged.
            let download = error.downcast();
            download.unwrap_or_else(|source| ArchiveError::Snapshot { object, source })
        })?;
        Ok((replay, manifest.first_segment))
    }
}

/// Returns whether the error was caused by a corrupt snapshot, rather than by the store or the
/// local disk.
fn is_corruption(error: &ArchiveError) -> bool {
    match error {
        ArchiveError::Snapshot { source, .. } => source.kind() == io::ErrorKind::InvalidData,
        error => matches!(error, ArchiveError::Corrupt { .. }),
    }
}
