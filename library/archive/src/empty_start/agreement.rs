//! Lets empty members agree on a restore, through the object store.
//!
//! An unreachable member may have newer data than the archive, or may be part of a running cluster.
//! Each member therefore writes a *claim*, which states that it is empty, and restores only when
//! all members have done so. A claim names the end of the source timeline, so it becomes invalid as
//! soon as the cluster archives another segment.

use std::time::{Duration, Instant};

use little_raft::cluster::{Member, ReplicaId};
use little_raft_tools::restore::Restoration;

use super::source::Obstacle;
use crate::archive::{Archive, RestoreMode};
use crate::names::TimelineId;

/// The number of idle intervals without a segment after which a cluster counts as stopped.
const IDLE_INTERVALS: u32 = 2;

/// One empty member.
pub(crate) struct Participant<'a> {
    pub restoration: Restoration,
    archive: &'a Archive,
    members: Vec<ReplicaId>,
    token: &'a str,
    /// The name of the claim that this member has written.
    claim: Option<String>,
    /// The restore that the last poll has found, and for how long it has been unchanged.
    silence: Option<(TimelineId, Duration)>,
    /// The end of the last poll, unless it failed to read or write the store.
    polled_at: Option<Instant>,
}

impl<'a> Participant<'a> {
    pub fn new(archive: &'a Archive, id: ReplicaId, members: &[Member], token: &'a str) -> Self {
        let addresses = members.iter().map(|member| (member.id, &member.address));
        Self {
            restoration: Restoration::new(id, addresses, "").cluster_token(token),
            archive,
            members: members.iter().map(|member| member.id).collect(),
            token,
            claim: None,
            silence: None,
            polled_at: None,
        }
    }

    /// Returns a handle that restores the agreed state, or `None` if the archive is empty. `clock`
    /// returns the monotonic time.
    pub fn poll(&mut self, clock: impl Fn() -> Instant) -> Result<Option<Archive>, Obstacle> {
        // A cluster cannot archive while the store is unreachable, so only the time between two
        // successful polls counts. A request may also hang during an outage, and succeed afterward.
        let reachable = self
            .polled_at
            .take()
            .map_or(Duration::ZERO, |at| clock() - at);
        // The caller reports each failure and retries, so the requests themselves do not.
        let Some(source) = self.archive.child().source(self.token)? else {
            return Ok(None);
        };
        // Nor can it archive while the store serves reads but rejects writes.
        let probe = format!("{}/write-check", source.id.claims());
        self.archive.bucket.child().put(&probe, &[])?;
        self.polled_at = Some(clock());
        let end = source.end;
        if end.directories.len() > self.members.len() {
            return Err(Obstacle::MoreMembers(end.directories.len()));
        }
        let segment = end
            .name
            .number
            .saturating_sub(end.fenced_by.is_some().into());
        let id = TimelineId::derive(&[source.id.0, segment, self.restoration.members_hash()]);
        if end.fenced_by.is_some_and(|other| other != id) {
            return Err(Obstacle::Taken(source.id));
        }
        let earlier = self.silence.filter(|(known, _)| *known == id);
        let silence = earlier.map_or(Duration::ZERO, |(_, silence)| silence + reachable);
        self.silence = Some((id, silence));
        if silence < Duration::from_nanos(end.idle_interval) * IDLE_INTERVALS {
            return Err(Obstacle::Active(source.id));
        }
        self.claim(&format!("{}/{id}", source.id.claims()))?;
        let mut archive = self.archive.clone().in_timeline(source.id);
        archive.mode = RestoreMode::Automatic { id, segment };
        Ok(Some(archive))
    }

    /// Writes this member's claim to `dir`, and checks that all other members have done so.
    fn claim(&mut self, dir: &str) -> Result<(), Obstacle> {
        let (bucket, own) = (self.archive.bucket.child(), self.restoration.replica());
        let claimed = bucket.names(dir, |name| name.parse().ok().map(ReplicaId))?;
        let claim = self.claim.insert(format!("{dir}/{}", own.0));
        if !claimed.contains(&own) {
            bucket.put(claim, &[])?;
        }
        let mut missing = self.members.clone();
        missing.retain(|member| *member != own && !claimed.contains(member));
        if missing.is_empty() {
            Ok(())
        } else {
            Err(Obstacle::Unclaimed(missing))
        }
    }

    /// Deletes this member's claim, because it is about to receive data from a peer.
    pub fn withdraw(self) {
        // A failure must not block the start. The cluster's next segment invalidates the claim.
        if let Err(error) = self.archive.bucket.child().delete(self.claim) {
            tracing::debug!("cannot delete the restore claim: {error}");
        }
    }
}
