//! Completes a log that has not left its journal, because it has crashed or failed.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use littleraft_core::DecodeError;

use super::Journal;
use super::copies::BatchCopy;
use crate::directory::lock;
use crate::disk::{Disk, DiskLock};
use crate::error::{Error, unless_corrupt};
use crate::fs::{Dir, File, if_exists};
use crate::identity;
use crate::manifest::{LogOffset, Manifest, Mark, SegmentList};
use crate::open::OfflineWal;
use crate::segment::segment_name;
use crate::wal::Options;

/// The number of bytes that are read from a journal at a time.
const READ_BYTES: usize = 4 << 20;

/// The copies in the journal of a process that has ended.
pub struct StoredJournal {
    pub(super) id: u64,
    /// The copies of each log, in order. Consecutive ones are merged.
    pub(super) logs: BTreeMap<u64, Vec<Extent>>,
}

littleraft_core::impl_debug!(StoredJournal { id });

pub(super) struct Extent {
    pub(super) at: LogOffset,
    pub(super) bytes: Vec<u8>,
}

impl Extent {
    pub(super) fn end(&self) -> LogOffset {
        LogOffset { offset: self.at.offset + self.bytes.len() as u64, ..self.at }
    }
}

impl StoredJournal {
    /// Reads the journal in `dir` without changing it, or returns `None` if there is none.
    ///
    /// # Errors
    ///
    /// See [`OfflineWal::read`].
    pub fn read(disk: Arc<dyn Disk>, dir: &Path) -> Result<Option<Self>, Error> {
        let options = Options { tail_bytes: 0, ..Options::default() };
        OfflineWal::read(disk, dir, options)?.map(|log| Self::of(&log, dir)).transpose()
    }

    pub(super) fn of(log: &OfflineWal, dir: &Path) -> Result<Self, Error> {
        let mut journal = Self { id: log.identity().directory_id, logs: BTreeMap::new() };
        let mut applied = log.restored().base.position.index;
        while applied < log.restored().last {
            for entry in log.reader().read(applied + 1, u64::MAX, READ_BYTES)? {
                applied = entry.position.index;
                journal.add(&entry.payload).ok_or_else(|| Error::UnknownFormat {
                    file: dir.into(),
                    offset: 0,
                    source: DecodeError::Invalid(format!("entry {applied} has an invalid copy")),
                })?;
            }
        }
        Ok(journal)
    }

    /// Returns the number of the last log, and its newest consecutive copies.
    pub(super) fn newest(&self) -> Option<(u64, &Extent)> {
        let (number, extents) = self.logs.last_key_value()?;
        Some((*number, extents.last()?))
    }

    fn add(&mut self, payload: &Bytes) -> Option<()> {
        let mut rest = &payload[..];
        while !rest.is_empty() {
            let BatchCopy { log, at, bytes } = BatchCopy::decode(&mut rest)?;
            let extents = self.logs.entry(log).or_default();
            match extents.last_mut() {
                Some(last) if last.end() == at => last.bytes.extend_from_slice(bytes),
                _ => extents.push(Extent { at, bytes: bytes.to_vec() }),
            }
        }
        Some(())
    }
}

/// A locked data directory that may be incomplete without a journal.
pub struct MarkedLog<'a> {
    pub(super) dir: Dir<'a>,
    pub(super) manifest: Manifest,
    pub(super) lock: Box<dyn DiskLock>,
}

impl fmt::Debug for MarkedLog<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MarkedLog").field(&self.dir.path()).finish()
    }
}

impl<'a> MarkedLog<'a> {
    /// Returns `None` if `dir` has no mark or no log, or a log that is corrupt in any case.
    ///
    /// # Errors
    ///
    /// Fails if a marked log is open, if the log has an unknown format, or on an I/O error.
    pub fn open(disk: &'a dyn Disk, dir: &'a Path) -> Result<Option<Self>, Error> {
        let dir = Dir::new(disk, dir);
        // Check before taking the lock, because a log without a mark may be open.
        if marked_manifest(dir)?.is_none() {
            return Ok(None);
        }
        let lock = lock(dir)?;
        Ok(marked_manifest(dir)?.map(|manifest| Self { dir, manifest, lock }))
    }

    /// Writes the log's copies to its segments, and removes the mark. Changes nothing if the mark
    /// names another journal.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, after which the replay can be repeated.
    pub fn replay(mut self, journal: &StoredJournal) -> Result<(), Error> {
        let extents = match self.manifest.mark() {
            Some(mark) if mark.journal != journal.id => return Ok(()),
            Some(mark) => journal.logs.get(&mark.log).map_or(&[][..], Vec::as_slice),
            None => &[],
        };
        for extents in extents.chunk_by(|first, next| first.at.segment == next.at.segment) {
            let written = write_extents(self.dir, extents)?;
            written.map_or(Ok(()), |file| file.sync_data())?;
        }
        // Without the copies, only a checkpoint distinguishes their corruption from a torn write.
        let listed = self.manifest.listed();
        let synced = extents.iter().map(Extent::end).fold(listed.synced, LogOffset::max);
        Ok(self.manifest.change_mark(SegmentList { synced, ..listed }, None)?)
    }

    /// Makes the log count as corrupt, because its journal is corrupt or missing.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, after which the call can be repeated.
    pub fn mark_lost(self) -> Result<(), Error> {
        self.release(None)
    }

    /// Completes the log from the memory of a `running` journal, and removes the mark. If that
    /// journal has not served the log, the copies are lost, so the log then counts as corrupt.
    pub(super) fn release(mut self, running: Option<&Journal>) -> Result<(), Error> {
        let mark = match (self.manifest.mark(), running) {
            (Some(mark), Some(journal))
                if mark.journal == journal.id && !journal.has_copies_of(mark.log) =>
            {
                // A replay of this journal must not remove the mark either.
                Some(Mark { journal: !mark.journal, is_lost: true, ..mark })
            }
            (Some(mark), Some(journal)) if mark.journal == journal.id => {
                let log = journal.state.lock().logs.get(&mark.log).cloned();
                log.map_or(Ok(()), |log| log.unwritten.sync())?;
                journal.forget(mark.log);
                None
            }
            (Some(Mark { is_lost: true, .. }), _) => return Ok(()),
            (Some(mark), _) => Some(Mark { is_lost: true, ..mark }),
            (None, _) => None,
        };
        Ok(self.manifest.change_mark(self.manifest.listed(), mark)?)
    }
}

/// Writes the extents of one segment, without a sync. If that is missing or truncated, it has
/// either been compacted, or crash recovery reports it.
pub(super) fn write_extents(dir: Dir<'_>, extents: &[Extent]) -> Result<Option<File>, Error> {
    let name = segment_name(extents[0].at.segment);
    let Some(file) = if_exists(dir.open_file(&name))? else { return Ok(None) };
    let length = file.length()?;
    for extent in extents.iter().filter(|extent| extent.end().offset <= length) {
        file.write_at(&extent.bytes, extent.at.offset)?;
    }
    Ok(Some(file))
}

pub(super) fn marked_manifest(dir: Dir<'_>) -> Result<Option<Manifest>, Error> {
    let Some(identity) = unless_corrupt(identity::load(dir))?.flatten() else { return Ok(None) };
    let manifest = unless_corrupt(Manifest::load_marked(dir, identity.directory_id))?;
    Ok(manifest.filter(Manifest::has_marked_slot))
}
