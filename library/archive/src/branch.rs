//! Creates the timeline of a restored or recovered cluster, and fences the source of an automatic
//! restore.

use crate::archive::{Archive, RestoreMode};
use crate::error::{ArchiveError, Result};
use crate::names::TimelineId;
use crate::segment::{ChainEnd, Segment};
use crate::time::system_time;
use crate::timeline::{Branch, Origin, Timeline};

impl Archive {
    /// Creates a timeline for a cluster that is about to be
    /// [recovered](little_raft_tools::recover::recover_cluster). Its revisions start `headroom`
    /// above both `revision` and the revisions of all other timelines.
    ///
    /// A cluster without revisions does not need to call this, because its
    /// [`Archiver`](crate::Archiver) creates a timeline automatically.
    ///
    /// # Errors
    /// Returns an error if a request to the store fails or the key is wrong.
    pub fn create_timeline(&self, revision: u64, headroom: u64) -> Result<Branch> {
        self.record(None, None, revision, headroom)
    }

    /// Like [`create_timeline`](Self::create_timeline), for a restore.
    pub(crate) fn branch(&self, origin: Origin, revision: u64, headroom: u64) -> Result<Branch> {
        match self.mode {
            RestoreMode::Manual => self.record(None, Some(origin), revision, headroom),
            RestoreMode::ReadOnly => self.derive_branch(&origin, revision, headroom),
            RestoreMode::Automatic { id, segment } => {
                self.fence(&origin, segment, id)?;
                self.record(Some(id), Some(origin), revision, headroom)
            }
        }
    }

    /// Ends the source timeline after `segment`, which must be where the replay has ended. The
    /// fence takes the name of the next segment, so either the source cluster or the restore fails.
    fn fence(&self, origin: &Origin, segment: u64, id: TimelineId) -> Result<()> {
        let end = self.replayed_end(origin)?;
        if let Some(last) = end.filter(|end| end.name.number == segment) {
            let end = ChainEnd {
                name: last.next(),
                fenced_by: Some(id),
                ..last
            };
            let entries = Vec::new();
            self.bucket.append(&Segment { end, entries }, || u64::MAX)?;
        }
        // Another member of the restored cluster may have written the fence.
        let end = self.replayed_end(origin)?;
        if end.is_some_and(|end| end.fenced_by == Some(id)) {
            Ok(())
        } else {
            Err(ArchiveError::Interrupted(
                "the archive has changed during the restore",
            ))
        }
    }

    /// Returns the end of the source timeline, unless it has entries that were not replayed.
    fn replayed_end(&self, origin: &Origin) -> Result<Option<ChainEnd>> {
        let end = self.bucket.end(origin.timeline)?;
        Ok(end.filter(|end| end.last.0.index == origin.index))
    }

    /// Records a timeline, unless the one with the `agreed` id exists already.
    fn record(
        &self,
        agreed: Option<TimelineId>,
        origin: Option<Origin>,
        revision: u64,
        headroom: u64,
    ) -> Result<Branch> {
        // If two callers race, only one of them can create the timeline with the next number. The
        // other caller retries, and then takes the new timeline's revision into account.
        loop {
            let (timelines, mut highest) = (self.bucket.timelines()?, revision);
            let mut new = Timeline::after(&timelines)?;
            if let Some(id) = agreed {
                if let Some(created) = timelines.iter().find(|other| other.id == id) {
                    return Ok(created.branch());
                }
                (new.id, new.cluster) = (id, id.0);
            } else if let Some(origin) = &origin {
                self.check_first(origin, &timelines)?;
            }
            for other in &timelines {
                let last = self.bucket.end(other.id)?.map_or(0, |end| end.revision);
                highest = highest.max(last).max(other.revision);
            }
            let timeline = Timeline {
                revision: highest.saturating_add(headroom),
                origin: origin.clone(),
                ..new
            };
            if self.bucket.create_as_owner(&timeline.path(), &timeline)? {
                return Ok(timeline.branch());
            }
        }
    }

    /// Fails if another member has already created a timeline for the same cluster, and that
    /// cluster has not run yet. With two timelines, the members would form two separate clusters
    /// that reject each other's connections.
    fn check_first(&self, origin: &Origin, timelines: &[Timeline]) -> Result<()> {
        let mut restored = timelines
            .iter()
            .filter_map(|timeline| Some((timeline.id, timeline.origin.as_ref()?)));
        match restored.rfind(|(_, other)| other.members == origin.members) {
            Some((id, other)) if other.first != origin.first && self.bucket.end(id)?.is_none() => {
                Err(ArchiveError::AlreadyRestored(id, system_time(other.time)))
            }
            _ => Ok(()),
        }
    }

    /// Returns the same branch for all members that are restored to the same state.
    fn derive_branch(&self, origin: &Origin, revision: u64, headroom: u64) -> Result<Branch> {
        // Ignore the ends of the timelines, because they may advance between two restores.
        let timelines = self.bucket.timelines()?;
        let starts = timelines.iter().map(|timeline| timeline.revision);
        let revision = starts.fold(revision, u64::max).saturating_add(headroom);
        let id = TimelineId::derive(&[origin.timeline.0, origin.index, origin.members, revision]);
        Ok(Branch { id, revision })
    }
}
