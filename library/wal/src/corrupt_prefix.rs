//! Compacts a log that cannot be opened, if that removes all its corruption.

use std::path::Path;

use bytes::BytesMut;
use littleraft_core::{SnapshotMeta, Write};

use crate::body::encode_write;
use crate::crash_recovery::intact_suffix;
use crate::directory::{check_unlisted, lock, make_first_segment};
use crate::disk::Disk;
use crate::error::OpenError;
use crate::manifest::{LogOffset, Manifest, SegmentList};
use crate::segment::{SEGMENT_HEADER_BYTES, batch_bytes, segment_name, segment_path};
use crate::suffix::Suffix;
use crate::wal::APPEND_BYTES_MAX;

/// The free space in the new segment, so that the next append needs no further one.
const FREE_BYTES: u64 = 32 << 10;

/// Atomically drops the entries up to `state`, which must describe a durable and verified state.
///
/// Returns `false` and changes nothing unless the log is corrupt, and all records from the write of
/// the state's last entry onward are intact. The vote and all later entries are kept.
///
/// # Errors
///
/// Fails if the log is open, if its manifest is corrupt, or on an I/O error.
pub fn drop_corrupt_prefix(
    disk: &dyn Disk,
    dir: &Path,
    directory_id: u64,
    state: &SnapshotMeta,
) -> Result<bool, OpenError> {
    let _lock = lock(disk, dir)?;
    let mut manifest = Manifest::load(disk, dir, directory_id)?;
    let (listed, failed) = (manifest.listed(), |error| OpenError::io(dir, error));
    let next = listed.last + 1;
    if disk
        .list(dir)
        .map_err(failed)?
        .contains(&segment_name(next))
    {
        check_unlisted(
            disk,
            &segment_path(dir, next),
            next,
            directory_id,
            manifest.path(),
        )?;
    }
    let empty = Suffix {
        first: state.position.index,
        ..Suffix::default()
    };
    let suffix = intact_suffix(disk, dir, directory_id, listed, &empty)?;
    let Some(body) = suffix.and_then(|suffix| encode(&suffix, state)) else {
        return Ok(false);
    };

    // Skip a number, so that a segment that a crash leaves here does not fail the check above.
    let (segment, offset) = (
        next + 1,
        (SEGMENT_HEADER_BYTES + batch_bytes(body.len())) as u64,
    );
    let (last_bytes, synced) = (offset + FREE_BYTES, LogOffset { segment, offset });
    make_first_segment(disk, dir, directory_id, segment, last_bytes, &body).map_err(failed)?;
    manifest
        .change(SegmentList {
            first: segment,
            last: segment,
            last_bytes,
            synced,
        })
        .map_err(failed)?;
    Ok(true)
}

/// Encodes the log after `state` as one write, if the suffix continues that state.
fn encode(suffix: &Suffix, state: &SnapshotMeta) -> Option<BytesMut> {
    let (last_applied, later) = suffix.entries.split_first()?;
    let write = Write {
        number: 0,
        hard_state: suffix.hard_state,
        base: Some(Box::new(state.clone())),
        entries: later.into(),
    };
    let mut body = BytesMut::new();
    encode_write(&write, 0, &mut body);
    (last_applied.position == state.position && body.len() <= APPEND_BYTES_MAX).then_some(body)
}
