//! Lets empty members agree on a restore, through the object store.
//!
//! An unreachable member may have newer data than the archive, or may be part of a running cluster.
//! Each member therefore writes a *claim*, which states that it is empty, and restores only when
//! all members have done so. A claim names the end of the source timeline, so it becomes invalid as
//! soon as the cluster archives another segment.

use little_raft::cluster::{Member, ReplicaId};
use little_raft_tools::restore::Restoration;

use crate::Archive;
use crate::bucket::Bucket;
use crate::error::{ArchiveError, Result};
use crate::names::TimelineId;
use crate::read::{Contents, RecoveryTarget};
use crate::segment::ChainEnd;
use crate::timeline::Origin;

/// A reason to wait instead of restoring or starting empty.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("the directory {0} does not exist; mount it, or create it to start a new archive")]
    NoDirectory(String),
    #[error(
        "more than one timeline matches; stop the members, and restore them manually with \
         --from-timeline:\n{}",
        .0.to_string().trim_end()
    )]
    Ambiguous(Contents),
    #[error("timeline {0} was written recently, so its cluster may still be running")]
    Active(TimelineId),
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

/// The restore that all members have claimed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Agreement {
    /// The id of the new timeline, which every member derives from the end of the source.
    pub id: TimelineId,
    /// The number of the source's last segment.
    segment: u64,
}

impl Agreement {
    /// Checks that `origin` is the agreed state, and that it is still the newest one.
    pub fn check(self, bucket: &Bucket, origin: &Origin) -> Result<()> {
        match bucket.end(origin.timeline)? {
            Some(end) if (end.name.number, end.last.0.index) == (self.segment, origin.index) => {
                Ok(())
            }
            _ => Err(ArchiveError::Interrupted(
                "the archive has changed during the restore",
            )),
        }
    }
}

/// One empty member.
pub(crate) struct Participant<'a> {
    pub restoration: Restoration,
    archive: &'a Archive,
    members: Vec<ReplicaId>,
    /// The name of the claim that this member has written.
    claim: Option<String>,
}

impl<'a> Participant<'a> {
    pub fn new(archive: &'a Archive, id: ReplicaId, members: &[Member], token: &str) -> Self {
        let addresses = members.iter().map(|member| (member.id, &member.address));
        Self {
            restoration: Restoration::new(id, addresses, "").cluster_token(token),
            archive,
            members: members.iter().map(|member| member.id).collect(),
            claim: None,
        }
    }

    /// Returns a handle that restores the agreed state, or `None` if the archive is empty.
    pub fn poll(&mut self) -> Result<Option<Archive>, Obstacle> {
        // The caller reports each failure and retries, so the requests themselves do not.
        let bucket = self.archive.bucket.child();
        let Some(end) = self.source(&bucket)? else {
            return Ok(None);
        };
        let (source, segment) = (end.timeline.id, end.name.number);
        let id = TimelineId::derive(&[source.0, segment, self.restoration.members_hash()]);
        let dir = format!("{}/{id}", source.claims());
        let claimed = bucket.names(&dir, |name| name.parse().ok().map(ReplicaId))?;
        let own = self.restoration.replica();
        let claim = self.claim.insert(format!("{dir}/{}", own.0));
        if !claimed.contains(&own) {
            bucket.put(claim, &[])?;
        }
        let mut missing = self.members.clone();
        missing.retain(|member| *member != own && !claimed.contains(member));
        if !missing.is_empty() {
            return Err(Obstacle::Unclaimed(missing));
        }
        let mut archive = self.archive.clone().in_timeline(source);
        archive.bucket.agreement = Some(Agreement { id, segment });
        Ok(Some(archive))
    }

    /// Returns the end of the timeline to restore, or `None` if the archive is empty.
    fn source(&self, bucket: &Bucket) -> Result<Option<ChainEnd>, Obstacle> {
        if bucket.is_directory_missing() {
            return Err(Obstacle::NoDirectory(bucket.url.to_string()));
        }
        if bucket.timelines()?.is_empty() {
            return Ok(None);
        }
        let now = (self.archive.wall)();
        let source = match self.archive.choose(&RecoveryTarget::<()>::Newest) {
            Err(ArchiveError::Ambiguous(contents)) => return Err(Obstacle::Ambiguous(contents)),
            choice => choice?.from,
        };
        if source.end.directories.len() > self.members.len() {
            return Err(Obstacle::MoreMembers(source.end.directories.len()));
        }
        if now < source.overdue_at() {
            return Err(Obstacle::Active(source.id));
        }
        Ok(Some(source.end))
    }

    /// Deletes this member's claim, because it is about to receive data from a peer.
    pub fn withdraw(self) {
        // A failure must not block the start. The cluster's next segment invalidates the claim.
        if let Err(error) = self.archive.bucket.child().delete(self.claim) {
            tracing::debug!("cannot delete the restore claim: {error}");
        }
    }
}
