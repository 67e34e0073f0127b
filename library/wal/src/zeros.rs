//! Prepares the blocks of a segment for fast appends.
//!
//! The first write to a preallocated block changes the file's metadata, which makes its fsync much
//! slower. A small append that reaches such a block therefore also writes zeros after itself, so
//! that the next appends only overwrite.

use std::ops::Range;

use crate::disk::is_unsupported;
use crate::fs::{Dir, File, IoError};
use crate::segment::Segment;

/// The size of a batch from which writing its bytes twice costs more than updating file metadata.
pub(crate) const LARGE_BATCH_BYTES: usize = 32 << 10;
const AHEAD_BYTES_MAX: u64 = 256 << 10;
const PAGE_BYTES: u64 = 4096;
/// One write. Linux may cache a write as one large page, all of which it would then inspect for
/// each small append.
static ZEROS: [u8; 64 << 10] = [0; _];

/// The zeros in the active segment.
#[derive(Default)]
pub(crate) struct Zeros {
    /// The offset up to which all blocks are known to have been written.
    pub(crate) end: u64,
    /// The average size of the recent batches.
    batch_bytes: u64,
}

impl Zeros {
    /// Writes the zeros that should follow the next `batch`, if any. They are at most as long as
    /// the segment's contents, so that a log that stays almost empty writes almost none.
    pub(crate) fn write_after(
        &mut self,
        batch: Range<u64>,
        active: &Segment,
    ) -> Result<(), IoError> {
        self.batch_bytes = (3 * self.batch_bytes + batch.end - batch.start) / 4;
        if batch.end <= self.end || self.batch_bytes >= LARGE_BATCH_BYTES as u64 {
            return Ok(());
        }
        let end = batch.end + AHEAD_BYTES_MAX.min(batch.end);
        self.end = end.next_multiple_of(PAGE_BYTES).min(active.bytes);
        write_zeros(&active.file, batch.end..self.end)
    }
}

/// Creates a preallocated file of `bytes` bytes. The caller syncs it.
pub(crate) fn reserve(dir: Dir<'_>, name: &str, bytes: u64) -> Result<File, IoError> {
    const SYNC_BYTES: u64 = 1 << 20;
    let file = dir.create_file(name)?;
    match file.reserve(bytes) {
        Err(error) if is_unsupported(&error.source) => {}
        reserved => return reserved.map(|()| file),
    }
    for start in (0..bytes).step_by(SYNC_BYTES as usize) {
        // Sync in small steps, so that a large sync does not delay concurrent appends.
        if start > 0 {
            file.sync_data()?;
        }
        write_zeros(&file, start..bytes.min(start + SYNC_BYTES))?;
    }
    Ok(file)
}

fn write_zeros(file: &File, range: Range<u64>) -> Result<(), IoError> {
    range.clone().step_by(ZEROS.len()).try_for_each(|offset| {
        file.write_at(&ZEROS[..ZEROS.len().min((range.end - offset) as usize)], offset)
    })
}
