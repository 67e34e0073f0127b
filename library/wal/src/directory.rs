//! Prepares the data directory at startup: locks it, creates its files if it is new, removes
//! leftover files, and syncs the recovered state.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::{BufMut, BytesMut};
use littleraft_core::Identity;

use crate::Options;
use crate::crash_recovery::read_header;
use crate::disk::{Disk, DiskLock};
use crate::error::{Corruption, OpenError};
use crate::identity;
use crate::maintenance::reserve;
use crate::manifest::{LogOffset, Manifest, SegmentList};
use crate::segment::{
    BATCH_HEADER_BYTES, BatchHeader, Chain, SEGMENT_HEADER_BYTES, Segment, SegmentHeader,
    segment_identity, segment_number, segment_path,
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
    identity::begin(disk, dir, identity)?;
    let path = segment_path(dir, FIRST_SEGMENT);
    make_first_segment(
        disk,
        dir,
        identity.directory_id,
        FIRST_SEGMENT,
        options.first_bytes(),
        &[],
    )
    .map_err(|error| OpenError::io(&path, error))?;
    let listed = SegmentList {
        first: FIRST_SEGMENT,
        last: FIRST_SEGMENT,
        last_bytes: options.first_bytes(),
        synced: LogOffset::default(),
    };
    Manifest::create(disk, dir, identity.directory_id, listed)
        .map_err(|error| OpenError::io(&dir.join("manifest"), error))?;
    Ok(())
}

/// Durably creates a segment of `bytes` bytes that starts a new chain, with `body` as its batch.
pub(crate) fn make_first_segment(
    disk: &dyn Disk,
    dir: &Path,
    directory_id: u64,
    number: u64,
    bytes: u64,
    body: &[u8],
) -> io::Result<()> {
    let file = reserve(disk, &segment_path(dir, number), bytes, true)?;
    let identity = segment_identity(directory_id, number);
    let chain = Chain {
        next: 1,
        checksum: 0,
    };
    let header = SegmentHeader {
        identity,
        previous_end: 0,
        chain,
        bytes,
    };
    let mut begin = BytesMut::from(&header.to_bytes()[..]);
    begin.put_bytes(0, BATCH_HEADER_BYTES);
    begin.put_slice(body);
    BatchHeader::write(&mut begin[SEGMENT_HEADER_BYTES..], identity, chain, true);
    file.write_at(&begin, 0)?;
    file.sync_data()?;
    disk.sync_dir(dir)
}

/// Syncs the recovered state before anything depends on it, and returns the files that can be
/// recycled.
///
/// A killed process can leave its last write in the page cache, where the data is readable but not
/// durable. After a failed fsync, the kernel may never write that data to disk. The manifest and
/// the newest batch are therefore rewritten and synced.
pub(crate) fn make_durable(
    disk: &dyn Disk,
    dir: &Path,
    identity: &Identity,
    manifest: &Manifest,
    newest_batch: Option<(&Segment, Range<u64>)>,
    options: &Options,
) -> Result<Vec<PathBuf>, OpenError> {
    // Sync the manifest first, because its on-disk version may still list files that are removed
    // below.
    manifest
        .write_again()
        .map_err(|error| OpenError::io(manifest.path(), error))?;
    let recycled = remove_leftovers(disk, dir, identity, manifest, options)?;
    if let Some((active, batch)) = newest_batch {
        write_again(active, batch).map_err(|error| OpenError::io(&active.path, error))?;
    }
    Ok(recycled)
}

fn write_again(active: &Segment, batch: Range<u64>) -> io::Result<()> {
    let mut bytes = vec![0; (batch.end - batch.start) as usize];
    let filled = active.file.read_at(&mut bytes, batch.start)?;
    active.file.write_at(&bytes[..filled], batch.start)?;
    active.file.sync_data()
}

/// Removes files that a crash left behind and that the manifest does not list. Returns the files
/// that can be recycled.
fn remove_leftovers(
    disk: &dyn Disk,
    dir: &Path,
    identity: &Identity,
    manifest: &Manifest,
    options: &Options,
) -> Result<Vec<PathBuf>, OpenError> {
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
            check_unlisted(disk, &path, number, identity.directory_id, manifest.path())?;
        }
        if name.ends_with(".recycled") && recycled.len() < 2 {
            let length = disk.open(&path).and_then(|file| file.length());
            if length.map_err(failed)? == options.segment_bytes() {
                recycled.push(path);
                continue;
            }
        }
        let ours = number.is_some() || name.ends_with(".recycled") || name.ends_with(".tmp");
        if ours {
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
