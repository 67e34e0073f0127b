//! Finds the timeline that an automatic restore would use.
//!
//! An archive that seems empty may be an unmounted directory or a proxy's error page, so only its
//! *marker* proves that it is the right archive. The operator creates the marker once.

use little_raft::cluster::ReplicaId;
use little_raft_engine::identity::token_hash;

use crate::archive::Archive;
use crate::error::{ArchiveError, Result};
use crate::names::{MARKER, TimelineId};
use crate::read::{Candidate, RecoveryTarget};
use crate::summary::Contents;

/// A reason to wait instead of restoring or starting empty.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(
        "the archive has no marker; check that it is mounted and reachable, or run `archive init` \
         if it has never had one"
    )]
    NoMarker,
    #[error(
        "the archive is empty, but the member file next to the data directory shows that this \
         member has had data; to start a new cluster, delete that file"
    )]
    HadData,
    #[error(
        "more than one timeline matches; stop the members, and restore them manually with \
         --from-timeline:\n{}",
        .0.to_string().trim_end()
    )]
    Ambiguous(Contents),
    #[error("timeline {0} was written by a cluster with another token than the marker's")]
    Foreign(TimelineId),
    #[error("timeline {0} was not idle for long enough, so its cluster may still be running")]
    Active(TimelineId),
    #[error(
        "timeline {0} is being restored with other members; wait for them, or restore manually"
    )]
    Taken(TimelineId),
    #[error(
        "the archived cluster has {0} members, but fewer are configured, and the others may still \
         have data; configure all members, join the cluster, or restore manually"
    )]
    MoreMembers(usize),
    #[error(
        "not all members have started with an empty data directory (missing: {})",
        Vec::from_iter(.0.iter().map(ToString::to_string)).join(", ")
    )]
    Unclaimed(Vec<ReplicaId>),
}

impl Archive {
    /// Marks the archive as that of the cluster with this
    /// [token](little_raft::config::BootstrapOptions::token), which
    /// [`restore_if_empty`](Self::restore_if_empty) requires. The archive may already be in use.
    ///
    /// Call it once, and never as part of the startup: a new marker in the wrong place would let a
    /// cluster start without its data.
    ///
    /// # Errors
    /// Returns an error if a request to the store fails, the key is wrong, or the archive has a
    /// marker with another token.
    pub fn initialize(&self, token: &str) -> Result<()> {
        // This fails if existing objects have another key.
        self.bucket.timelines()?;
        self.bucket.create_as_owner(MARKER, &token.to_owned())?;
        self.check_marker(token)
    }

    fn check_marker(&self, token: &str) -> Result<()> {
        match self.bucket.read::<String>(MARKER)? {
            marked if marked == token => Ok(()),
            marked => Err(ArchiveError::TokenMismatch(marked)),
        }
    }

    /// Returns the timeline to restore for the cluster with this token, or `None` if the archive is
    /// empty.
    pub(crate) fn source(&self, token: &str) -> Result<Option<Candidate>, Obstacle> {
        match self.check_marker(token) {
            Err(error) if error.is_missing() => return Err(Obstacle::NoMarker),
            checked => checked?,
        }
        if self.bucket.timelines()?.is_empty() {
            return Ok(None);
        }
        match self.choose(&RecoveryTarget::<()>::Newest) {
            Err(ArchiveError::Ambiguous(contents)) => Err(Obstacle::Ambiguous(contents)),
            choice => {
                let source = choice?.from;
                match source.end.token_hash {
                    Some(hash) if hash != token_hash(token) => Err(Obstacle::Foreign(source.id)),
                    _ => Ok(Some(source)),
                }
            }
        }
    }
}
