//! Creates the timeline of a restored or recovered cluster.

use crate::archive::Archive;
use crate::error::{ArchiveError, Result};
use crate::names::TimelineId;
use crate::time::system_time;
use crate::timeline::{Branch, Origin, Timeline};

impl Archive {
    /// Creates a timeline for a cluster that is about to be
    /// [recovered](littleraft_tools::recover::recover_cluster). Its revisions start `headroom`
    /// above both `revision` and the revisions of all other timelines.
    ///
    /// A cluster without revisions does not need to call this, because its
    /// [`Archiver`](crate::Archiver) creates a timeline automatically.
    ///
    /// # Errors
    /// Returns an error if a request to the store fails or the key is wrong.
    pub fn create_timeline(&self, revision: u64, headroom: u64) -> Result<Branch> {
        self.record_timeline(None, revision, headroom)
    }

    /// Like [`create_timeline`](Self::create_timeline), for a restore.
    pub(crate) fn branch(&self, origin: Origin, revision: u64, headroom: u64) -> Result<Branch> {
        if self.is_read_only {
            self.derive_branch(&origin, revision, headroom)
        } else {
            self.record_timeline(Some(origin), revision, headroom)
        }
    }

    fn record_timeline(
        &self,
        origin: Option<Origin>,
        revision: u64,
        headroom: u64,
    ) -> Result<Branch> {
        // If two callers race, only one of them can create the timeline with the next number. The
        // other caller retries, and then takes the new timeline's revision into account.
        loop {
            let timelines = self.bucket.timelines()?;
            let mut highest = revision;
            if let Some(origin) = &origin {
                self.check_not_already_restored(origin, &timelines)?;
            }
            for other in &timelines {
                let last = self
                    .bucket
                    .chain_end(other.id)?
                    .map_or(0, |end| end.revision);
                highest = highest.max(last).max(other.revision);
            }
            let timeline = Timeline {
                revision: highest.saturating_add(headroom),
                origin: origin.clone(),
                ..Timeline::after(&timelines)?
            };
            if self.bucket.create_as_owner(&timeline.path(), &timeline)? {
                return Ok(timeline.branch());
            }
        }
    }

    /// Fails if another member has already created a timeline for the same cluster, and that
    /// cluster has not run yet. With two timelines, the members would form two separate clusters
    /// that reject each other's connections.
    fn check_not_already_restored(&self, origin: &Origin, timelines: &[Timeline]) -> Result<()> {
        let mut restored = timelines
            .iter()
            .filter_map(|timeline| Some((timeline.id, timeline.origin.as_ref()?)));
        match restored.rfind(|(_, other)| other.members_hash == origin.members_hash) {
            Some((id, other))
                if other.first_member != origin.first_member
                    && self.bucket.chain_end(id)?.is_none() =>
            {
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
        let id = TimelineId::derive(&[
            origin.timeline.0,
            origin.index,
            origin.members_hash,
            revision,
        ]);
        Ok(Branch { id, revision })
    }
}
