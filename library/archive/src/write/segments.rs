//! Makes segments from what the replica has, and creates them in the store.

use little_raft::export::ExportError;
use little_raft::storage::Entry;
use little_raft::{Position, StateMachine};

use super::Job;
use crate::error::{ArchiveError, Result};
use crate::history::History;
use crate::names::SegmentName;
use crate::segment::{End, Segment};
use crate::time::length;

impl<M: StateMachine> Job<M> {
    pub(super) fn entries(&self, first: u64, bytes_max: usize) -> Result<Vec<Entry>> {
        Ok(self
            .bucket
            .wait(self.replica.export_entries(first, bytes_max))??)
    }

    /// Writes the first segment of a history, unless the store lets one writer overwrite another.
    pub(super) fn begin(&self, history: &History) -> Result<End> {
        match self.bucket.create(&history.path(), history)? {
            true => Err(ArchiveError::Unconditional(self.bucket.url.to_string())),
            false => self.mark_gap(history, SegmentName::BEGIN),
        }
    }

    /// Writes a segment without entries. It says that the chain goes on from what is applied now.
    pub(super) fn mark_gap(&self, history: &History, name: SegmentName) -> Result<End> {
        let now = self.replica.time();
        self.barrier()?;
        let status = self.replica.status();
        let index = status.applied.min(status.durable);
        let last = match self.entries(index, 0) {
            // The log begins right behind that entry. No later writer will find the entry either.
            Err(ArchiveError::Export(ExportError::Compacted(_))) => {
                Some((Position::new(index, status.term), 0))
            }
            entries => entries?.first().map(|it| (it.position, it.time)),
        };
        let last = last.ok_or(ArchiveError::Interrupted("the log is still being flushed"))?;
        let end = self.end(name, name.number + 2, now.max(name.from), last)?;
        let entries = Vec::new();
        self.create(history, Segment { end, entries })
    }

    pub(super) fn end(
        &self,
        name: SegmentName,
        run: u64,
        until: u64,
        last: (Position, u64),
    ) -> Result<End> {
        Ok(End {
            name,
            run,
            until,
            last,
            directories: self.directories()?,
            revision: self.read_revision()?,
            retention: length(self.settings.retention),
        })
    }

    pub(super) fn create(&self, history: &History, segment: Segment) -> Result<End> {
        match self
            .bucket
            .create(&segment.end.name.path(history.id), &segment)?
        {
            true => Ok(segment.end),
            false => Err(ArchiveError::Interrupted("another writer has been quicker")),
        }
    }

    pub(super) fn read_revision(&self) -> Result<u64> {
        Ok(self
            .bucket
            .wait(self.replica.read_stale(self.revision))??
            .value)
    }
}
