//! Finds the timeline that a new writer continues, using only the contents of the store.
//!
//! The cluster id is not enough, because a cluster whose data directories were all wiped has the
//! same id as before, and so does a copy of a whole cluster. If in doubt, the writer creates a new
//! timeline, which costs only one snapshot.

use little_raft::error::ReadError;
use little_raft::raw::RawStateMachine;

use super::Job;
use crate::error::{ArchiveError, Result};
use crate::history::History;
use crate::segment::End;

/// The result of comparing the last entry of a timeline with this replica's log.
enum Kinship {
    /// The log contains the same entry.
    Same,
    /// The log has been compacted past that entry.
    Unknown,
    /// Another cluster wrote the entry.
    Other,
}

impl<M: RawStateMachine> Job<M> {
    /// Returns the timeline to continue, and its end if it has one.
    pub(super) fn find_history(&self) -> Result<(History, Option<End>)> {
        let (histories, cluster) = (self.bucket.histories()?, self.replica.status().cluster_id);
        let mut perhaps = None;
        for history in histories.iter().rev().filter(|history| history.cluster == cluster) {
            let end = self.bucket.end(history.id)?;
            // After the barrier, this replica has applied everything that an earlier leader
            // archived.
            if end.is_some() {
                self.barrier()?;
            }
            let kinship = end.as_ref().map(|end| self.kinship(history, end));
            match kinship.transpose()? {
                Some(Kinship::Same) => return Ok((history.clone(), end)),
                Some(Kinship::Unknown) | None => perhaps = perhaps.or(Some((history.clone(), end))),
                Some(Kinship::Other) => {}
            }
        }
        perhaps.map_or_else(|| Ok((self.open_history(&histories)?, None)), Ok)
    }

    /// Returns the newest timeline that provably ends with an applied entry. This requires no
    /// quorum.
    pub(super) fn find_continuable(&self) -> Result<Option<(History, End)>> {
        let (histories, cluster) = (self.bucket.histories()?, self.replica.status().cluster_id);
        for history in histories
            .into_iter()
            .rev()
            .filter(|history| history.cluster == cluster)
        {
            if let Some(end) = self.bucket.end(history.id)?
                && matches!(self.kinship(&history, &end)?, Kinship::Same)
            {
                return Ok(Some((history, end)));
            }
        }
        Ok(None)
    }

    fn kinship(&self, history: &History, end: &End) -> Result<Kinship> {
        let (position, time) = end.last;
        let is_ahead = position.index > self.replica.status().applied;
        let is_related = self
            .directories()?
            .iter()
            .any(|id| end.directories.contains(id));
        if is_ahead || !is_related || self.is_blocked(history, end)? {
            return Ok(Kinship::Other);
        }
        match self.entries(position.index, 0) {
            Err(ArchiveError::Read(ReadError::Compacted { .. })) => Ok(Kinship::Unknown),
            entries => match entries?.first() {
                Some(own) if (own.position, own.time) == (position, time) => Ok(Kinship::Same),
                Some(_) => Ok(Kinship::Other),
                None => Err(ArchiveError::Interrupted("the log has not been synced yet")),
            },
        }
    }

    /// Returns whether a corrupt object occupies the name of the next segment, which prevents any
    /// writer from continuing the timeline.
    fn is_blocked(&self, history: &History, end: &End) -> Result<bool> {
        if self.bucket.find(&end.next().path(history.id))?.is_none() {
            return Ok(false);
        }
        match self.bucket.end_of(history.id, end.next()) {
            Err(ArchiveError::Damaged { .. }) => Ok(true),
            // Another writer has created the segment, which the next write will detect.
            read => read.map(|_| false),
        }
    }

    fn open_history(&self, others: &[History]) -> Result<History> {
        let history = History {
            cluster: self.replica.status().cluster_id,
            ..History::after(others)?
        };
        if !self.bucket.create(&history.path(), &history)? {
            return Err(ArchiveError::Interrupted(
                "another writer created a timeline first",
            ));
        }
        tracing::info!(
            "started timeline {} in the archive {}",
            history.id,
            self.bucket.url
        );
        Ok(history)
    }

    /// Returns the ids of the members' data directories.
    pub(super) fn directories(&self) -> Result<Vec<u64>> {
        let members = self.replica.status().members;
        let ids: Vec<u64> = members.iter().filter_map(|member| member.directory_id).collect();
        match ids.is_empty() {
            true => Err(ArchiveError::Interrupted("no member is bound to a data directory yet")),
            false => Ok(ids),
        }
    }
}
