//! Verifies the segments of an open log, so that a corrupt segment can be dropped before a restart
//! would have to read it.

use std::sync::{PoisonError, RwLockReadGuard};

use crate::crash_recovery::verify_segment;
use crate::error::{Corruption, ReadError};
use crate::maintenance::Index;
use crate::reader::Reader;
use crate::wal::check_location;

/// A segment that would fail crash recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptSegment {
    /// The first corruption in the segment.
    pub corruption: Corruption,
    /// The index up to which the log must be compacted before the segment can be dropped, or zero
    /// if the log has already been compacted that far.
    pub last_index: u64,
}

impl Reader {
    /// Verifies all synced headers and records, and returns the newest corrupt segment.
    ///
    /// The log remembers that segment: the next append starts a new segment if necessary, and later
    /// calls return the segment without reading anything until it has been dropped.
    ///
    /// `pause` is called with the size of each batch, and ends the scan by returning `false`.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Io`] if a segment cannot be read.
    pub fn verify(
        &self,
        pause: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Option<CorruptSegment>, ReadError> {
        if self.corrupt_segment().is_none() {
            self.scan(pause)?;
        }
        Ok(self.corrupt_segment())
    }

    /// Scans from the newest segment to the oldest, because each segment's header records where its
    /// predecessor ends.
    fn scan(&self, pause: &mut dyn FnMut(usize) -> bool) -> Result<(), ReadError> {
        let synced = self.index().synced;
        let mut end = synced.offset;
        for number in (0..=synced.segment).rev() {
            let Some(segment) = self.index().segments.get(&number).cloned() else {
                break;
            };
            let verified = check_location(&*segment.file, &segment.path)
                .and_then(|()| verify_segment(&segment, self.shared.directory_id, end, pause));
            match verified {
                Ok(Some(header)) => end = header.previous_end,
                Ok(None) => break,
                Err(ReadError::Corrupt(corruption)) => {
                    let index = self.shared.index.write();
                    let mut index = index.unwrap_or_else(PoisonError::into_inner);
                    index.corrupt = Some((number, corruption));
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn corrupt_segment(&self) -> Option<CorruptSegment> {
        let index = self.index();
        let (number, corruption) = index.corrupt.as_ref()?;
        let mut runs = index.log.runs.iter().rev();
        let last_run = runs.find(|run| run.span.segment <= *number);
        index.segments.contains_key(number).then(|| CorruptSegment {
            corruption: corruption.clone(),
            last_index: last_run.map_or(0, |run| run.last()),
        })
    }

    fn index(&self) -> RwLockReadGuard<'_, Index> {
        let index = self.shared.index.read();
        index.unwrap_or_else(PoisonError::into_inner)
    }
}
