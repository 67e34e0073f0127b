//! Prepares the data directory at startup: locks it, creates its files if it is new, removes
//! leftover files, and syncs the recovered state.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use littleraft_core::{Identity, Write};

use crate::Options;
use crate::body::encode_batch;
use crate::crash_recovery::read_header;
use crate::disk::{Disk, DiskLock};
use crate::error::{Corruption, OpenError};
use crate::identity;
use crate::log_state::LogState;
use crate::maintenance::{PREPARED_NAME, Shared, reserve};
use crate::manifest::{LogOffset, Manifest, SegmentList};
use crate::record::Record;
use crate::segment::{
    ALIGNMENT, BatchHeader, Chain, HEADER_BYTES, Segment, SegmentHeader, file_number,
    segment_number, segment_path,
};

const FIRST_SEGMENT: u64 = 1;

pub(crate) fn lock(disk: &dyn Disk, dir: &Path) -> Result<Box<dyn DiskLock>, OpenError> {
    let path = dir.join("lock");
    disk.lock(&path).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => OpenError::Locked {
            dir: dir.to_path_buf(),
        },
        _ => OpenError::io(&path, error),
    })
}

/// Creates the files of a new data directory. The caller marks its identity as complete.
pub(crate) fn create(
    disk: &dyn Disk,
    dir: &Path,
    options: &Options,
    identity: &Identity,
) -> Result<(), OpenError> {
    identity::begin(disk, dir, identity)
        .map_err(|error| OpenError::io(&identity::path(dir), error))?;
    let listed = start_log(
        disk,
        dir,
        identity,
        FIRST_SEGMENT,
        options.first_bytes(),
        &[],
    )?;
    Manifest::create(disk, dir, identity.directory_id, listed)
}

/// Durably creates the segment `number` with a new log that consists of `writes`, and returns the
/// manifest of that log. The segment's size is a multiple of `unit_bytes`, of which at least half
/// a unit is free.
pub(crate) fn start_log(
    disk: &dyn Disk,
    dir: &Path,
    identity: &Identity,
    number: u64,
    unit_bytes: u64,
    writes: &[&Write],
) -> Result<SegmentList, OpenError> {
    let mut data = BytesMut::new();
    encode_batch(&mut data, Some(LogState::default()), writes);
    let end = data.len().next_multiple_of(ALIGNMENT) as u64;
    let bytes = (end + unit_bytes / 2).next_multiple_of(unit_bytes);
    let header = SegmentHeader {
        directory_id: identity.directory_id,
        segment: number,
        previous_end: 0,
        chain: Chain::default(),
        bytes,
    };
    data[..HEADER_BYTES].copy_from_slice(&header.to_record());
    BatchHeader::write(&mut data[HEADER_BYTES..], *identity, number, header.chain);

    let path = segment_path(dir, number);
    let written = reserve(disk, &path, bytes, true).and_then(|file| {
        file.write_at(&data, 0)?;
        file.sync_data()?;
        disk.sync_dir(dir)
    });
    written.map_err(|error| OpenError::io(&path, error))?;
    Ok(SegmentList {
        first: number,
        last: number,
        last_bytes: bytes,
        synced: LogOffset {
            segment: number,
            offset: end,
        },
    })
}

/// Rewrites and syncs a part of a segment.
pub(crate) fn write_again(active: &Segment, batch: Range<u64>) -> io::Result<()> {
    let mut bytes = vec![0; (batch.end - batch.start) as usize];
    let filled = active.file.read_at(&mut bytes, batch.start)?;
    active.file.write_at(&bytes[..filled], batch.start)?;
    active.file.sync_data()
}

/// Removes files that a crash left behind and that the manifest does not list. Returns the files
/// that can be recycled.
pub(crate) fn remove_leftovers(
    shared: &Shared,
    manifest: &Manifest,
) -> Result<Vec<PathBuf>, OpenError> {
    let disk = &*shared.disk;
    let dir = &shared.dir;
    let listed = manifest.listed();
    let mut recycled = Vec::new();
    for name in disk.list(dir).map_err(|error| OpenError::io(dir, error))? {
        let path = dir.join(&name);
        let failed = |error| OpenError::io(&path, error);
        let number = segment_number(&name);
        if number.is_some_and(|number| (listed.first..=listed.last).contains(&number)) {
            continue;
        }
        if let Some(number) = number.filter(|number| *number > listed.last) {
            check_unlisted(disk, &path, number, shared.directory_id, manifest.path())?;
        }
        let is_recycled = file_number(&name, ".recycled").is_some();
        if is_recycled && recycled.len() < 2 {
            let length = disk.open(&path).and_then(|file| file.length());
            if length.map_err(failed)? == shared.options.segment_bytes() {
                recycled.push(path);
                continue;
            }
        }
        if number.is_some() || is_recycled || name == PREPARED_NAME {
            disk.remove(&path).map_err(failed)?;
        }
    }
    Ok(recycled)
}

/// Returns an error if a segment contains data but is not listed in the manifest. Segments are
/// listed before they are used, so an unlisted segment with data means that an update to the
/// manifest was lost.
pub(crate) fn check_unlisted(
    disk: &dyn Disk,
    path: &Path,
    number: u64,
    directory_id: u64,
    manifest: &Path,
) -> Result<(), OpenError> {
    let segment = Segment {
        number,
        path: path.to_path_buf(),
        file: disk
            .open(path)
            .map_err(|error| OpenError::io(path, error))?,
        bytes: 0,
    };
    match read_header(&segment, directory_id)? {
        Some(_) => {
            let what = format!(
                "the manifest does not list {}, which contains data",
                path.display()
            );
            Err(Corruption::new(manifest, 0, what).into())
        }
        None => Ok(()),
    }
}
