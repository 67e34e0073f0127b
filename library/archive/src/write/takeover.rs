//! Finds the timeline that a new writer continues, using only the contents of the store.
//!
//! The cluster id is not enough to identify the timeline, because a copy of a cluster has the same
//! id, and so may a second restore of the same backup. If the writer cannot be sure that a timeline
//! belongs to its cluster, it creates a new timeline, which only costs one snapshot upload.

use littleraft::error::ReadError;
use littleraft::raw::RawStateMachine;

use super::job::Job;
use crate::error::{ArchiveError, Result};
use crate::segment::{ChainEnd, LastEntry};
use crate::timeline::Timeline;

/// The result of comparing the last entry of a timeline with this replica's log.
enum LogMatch {
    /// The log contains the same entry.
    Same,
    /// The log has been compacted past that entry.
    Unknown,
    /// Another cluster wrote the entry.
    Other,
}

impl<M: RawStateMachine> Job<M> {
    /// Returns the timeline to continue, and its end if it has one.
    pub(super) fn find_timeline(&self) -> Result<(Timeline, Option<ChainEnd>)> {
        let timelines = self.bucket.timelines()?;
        let cluster = self.replica.status().cluster_id;
        let mut fallback = None;
        for timeline in timelines
            .iter()
            .rev()
            .filter(|timeline| timeline.cluster == cluster)
        {
            let end = self.bucket.chain_end(timeline.id)?;
            // After the barrier, this replica has applied everything that an earlier leader
            // archived.
            if end.is_some() {
                self.barrier()?;
            }
            let log_match = end.as_ref().map(|end| self.log_match(timeline, end));
            match log_match.transpose()? {
                Some(LogMatch::Same) => return Ok((timeline.clone(), end)),
                Some(LogMatch::Unknown) | None => {
                    fallback = fallback.or(Some((timeline.clone(), end)))
                }
                Some(LogMatch::Other) => {}
            }
        }
        match fallback {
            Some(found) => Ok(found),
            None => Ok((self.create_timeline(&timelines)?, None)),
        }
    }

    /// Returns the newest timeline whose last entry matches an entry that this replica has applied.
    /// This requires no quorum.
    pub(super) fn find_continuable(&self) -> Result<Option<(Timeline, ChainEnd)>> {
        let timelines = self.bucket.timelines()?;
        let cluster = self.replica.status().cluster_id;
        for timeline in timelines
            .into_iter()
            .rev()
            .filter(|timeline| timeline.cluster == cluster)
        {
            if let Some(end) = self.bucket.chain_end(timeline.id)?
                && matches!(self.log_match(&timeline, &end)?, LogMatch::Same)
            {
                return Ok(Some((timeline, end)));
            }
        }
        Ok(None)
    }

    fn log_match(&self, timeline: &Timeline, end: &ChainEnd) -> Result<LogMatch> {
        let directories = self.directory_ids()?;
        let is_related = directories.iter().any(|id| end.directory_ids.contains(id));
        if !is_related || self.is_blocked(timeline, end)? {
            return Ok(LogMatch::Other);
        }
        self.compare_last_entry(end)
    }

    fn compare_last_entry(&self, end: &ChainEnd) -> Result<LogMatch> {
        let index = end.last.position.index;
        if index > self.replica.status().applied {
            return Ok(LogMatch::Other);
        }
        match self.entry_at(index) {
            Err(ArchiveError::Read(ReadError::Compacted { .. })) => Ok(LogMatch::Unknown),
            read => match read? {
                Some(own) if LastEntry::from_entry(&own) == end.last => Ok(LogMatch::Same),
                Some(_) => Ok(LogMatch::Other),
                None => Err(ArchiveError::Interrupted("the log has not been synced yet")),
            },
        }
    }

    /// Returns whether a corrupt object occupies the name of the next segment, which prevents any
    /// writer from continuing the timeline.
    fn is_blocked(&self, timeline: &Timeline, end: &ChainEnd) -> Result<bool> {
        if self.bucket.find(&end.next().path(timeline.id))?.is_none() {
            return Ok(false);
        }
        match self.bucket.end_of(timeline.id, end.next()) {
            Err(ArchiveError::Corrupt { .. }) => Ok(true),
            // Another writer has created the segment. This writer will detect the conflict on its
            // next write.
            read => read.map(|_| false),
        }
    }

    fn create_timeline(&self, others: &[Timeline]) -> Result<Timeline> {
        let timeline = Timeline {
            cluster: self.replica.status().cluster_id,
            ..Timeline::after(others)?
        };
        if !self.bucket.create(&timeline.path(), &timeline)? {
            return Err(ArchiveError::Interrupted(
                "another writer created a timeline first",
            ));
        }
        tracing::info!(
            "started timeline {} in the archive {}",
            timeline.id,
            self.bucket.url
        );
        Ok(timeline)
    }

    /// Returns the ids of the members' data directories.
    pub(super) fn directory_ids(&self) -> Result<Vec<u64>> {
        let members = self.replica.status().members;
        let ids: Vec<u64> = members
            .iter()
            .filter_map(|member| member.directory_id)
            .collect();
        if ids.is_empty() {
            Err(ArchiveError::Interrupted(
                "the replica has not entered a cluster yet",
            ))
        } else {
            Ok(ids)
        }
    }
}
