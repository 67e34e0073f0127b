//! Snapshot files, stored next to the log. A snapshot becomes visible atomically, once it is
//! complete and synced.

mod reader;
mod receive;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{BufMut, BytesMut};
use littleraft_core::{LogId, SnapshotMeta};
use minicbor::{Decode, Encode};

use crate::disk::{Disk, DiskFile, is_full};
use crate::error::Corruption;
use crate::record::Record;
use crate::segment::file_number;
pub use reader::SnapshotReader;

const LABEL_BYTES_MAX: u64 = 1 << 20;
const BUFFER_BYTES: usize = 256 << 10;
const KEPT: usize = 2;
/// The file name suffix of snapshots that are being written.
const TEMPORARY: &str = ".snapshot.tmp";

/// The record before a snapshot's content.
#[derive(Encode, Decode)]
struct Label {
    #[n(0)]
    directory_id: u64,
    #[n(1)]
    base: SnapshotMeta,
}

impl Record for Label {
    const KIND: &[u8; 8] = b"LRSNAPS\n";
}

/// The record after a snapshot's content, which verifies that content.
#[derive(Encode, Decode)]
struct Trailer {
    #[n(0)]
    length: u64,
    #[n(1)]
    checksum: u32,
}

impl Record for Trailer {
    const KIND: &[u8; 8] = b"LRSNEND\n";
    const PADDED_BYTES: usize = 48;
}

/// An error returned when a snapshot cannot be written, stored or opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The disk is full. The unfinished snapshot was removed.
    #[error("no space left for the snapshot {}; free up disk space", file.display())]
    NoSpace {
        /// The file.
        file: PathBuf,
    },
    /// The snapshot was created in another data directory, so it does not match this log.
    #[error(
        "snapshot {} belongs to data directory {recorded:016x}, not to {given:016x}; move it out \
         of this directory and retry", file.display()
    )]
    DirectoryMismatch {
        /// The file.
        file: PathBuf,
        /// The id of the data directory that the snapshot belongs to.
        recorded: u64,
        /// The id of the data directory that the file was found in.
        given: u64,
    },
    /// The newest snapshot is corrupt, and no older snapshot covers all of the compacted entries.
    #[error(
        "{corruption}; no older snapshot covers the entries missing from the log, which \
         begins after {log_base}"
    )]
    Unusable {
        /// The corruption in the newest snapshot.
        corruption: Corruption,
        /// The position after which the log begins.
        log_base: LogId,
    },
    /// No snapshot covers all of the entries that were compacted from the log.
    #[error("no snapshot in {} covers the entries missing from the log, which begins after {log_base}", dir.display())]
    Missing {
        /// The snapshots' directory.
        dir: PathBuf,
        /// The position after which the log begins.
        log_base: LogId,
    },
    /// A file could not be read or written.
    #[error("{} could not be read or written: {source}; check the disk", file.display())]
    Io {
        /// The file or directory.
        file: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl SnapshotError {
    fn io(file: &Path, source: io::Error) -> Self {
        let file = file.to_path_buf();
        if is_full(&source) {
            Self::NoSpace { file }
        } else {
            Self::Io { file, source }
        }
    }
}

/// The directory that holds a replica's two newest snapshots.
#[derive(Clone)]
pub struct SnapshotStore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The id of the data directory. Each snapshot records it.
    directory_id: u64,
    temporaries: Arc<AtomicU64>,
}

littleraft_core::impl_debug!(SnapshotStore { dir });

/// The snapshot to start from.
#[derive(Debug)]
pub struct NewestSnapshot {
    /// The fully verified snapshot, or `None` if there is none and the log has never been
    /// compacted.
    pub snapshot: Option<SnapshotReader>,
    /// Newer snapshots that were skipped because they are corrupt. The caller should log them.
    pub corrupt: Vec<Corruption>,
    /// The I/O error of a newer snapshot that was skipped. That snapshot may be intact.
    pub unreadable: Option<SnapshotError>,
}

impl SnapshotStore {
    /// Opens or creates the store in `dir` for the data directory with the given id.
    ///
    /// Opening the store removes unfinished snapshot files. It also syncs the directory, in case
    /// the previous process was killed before it synced the directory.
    ///
    /// # Errors
    ///
    /// Returns [`SnapshotError::DirectoryMismatch`] if a snapshot was created in another data
    /// directory, and another error if I/O fails.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, directory_id: u64) -> Result<Self, SnapshotError> {
        let failed = |error| SnapshotError::io(dir, error);
        disk.create_dir(dir).map_err(failed)?;
        for name in disk.list(dir).map_err(failed)? {
            if file_number(&name, TEMPORARY).is_some() {
                disk.remove(&dir.join(name)).map_err(failed)?;
            }
        }
        disk.sync_dir(dir).map_err(failed)?;
        let store = Self::existing(disk, dir, directory_id);
        for position in store.list()? {
            // Check older snapshots too, because a later call to `finish` could otherwise delete a
            // snapshot that belongs to another data directory. Other errors are ignored here,
            // because `newest` reports those that matter.
            if let Err(error @ SnapshotError::DirectoryMismatch { .. }) = store.read(position) {
                return Err(error);
            }
        }
        Ok(store)
    }

    /// Returns the store in `dir` for reading, without modifying the directory.
    pub(crate) fn existing(disk: Arc<dyn Disk>, dir: &Path, directory_id: u64) -> Self {
        Self {
            disk,
            dir: dir.to_path_buf(),
            directory_id,
            temporaries: Arc::default(),
        }
    }

    /// Returns the positions of the finished snapshots, oldest first. They may be corrupt.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn list(&self) -> Result<Vec<LogId>, SnapshotError> {
        let names = match self.disk.list(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            other => other.map_err(|error| SnapshotError::io(&self.dir, error))?,
        };
        let mut positions: Vec<_> = names.iter().filter_map(|name| parse_name(name)).collect();
        positions.sort_by_key(|position| position.index);
        Ok(positions)
    }

    /// Opens and fully verifies the newest intact snapshot that covers all entries up to
    /// `log_base`, the position after which the log starts. A log that has never been compacted
    /// needs no snapshot.
    ///
    /// # Errors
    ///
    /// Returns [`SnapshotError::Unusable`] or [`SnapshotError::Missing`] if there is no such
    /// snapshot, and another error if I/O fails.
    pub fn newest(&self, log_base: LogId) -> Result<NewestSnapshot, SnapshotError> {
        let mut corrupt = Vec::new();
        let mut unreadable = None;
        for position in self.list()?.into_iter().rev() {
            if position.index < log_base.index {
                break;
            }
            match self.open_checked(position) {
                Ok(Ok(snapshot)) => {
                    let snapshot = Some(snapshot);
                    return Ok(NewestSnapshot {
                        snapshot,
                        corrupt,
                        unreadable,
                    });
                }
                Ok(Err(corruption)) => corrupt.push(corruption),
                Err(error) => unreadable = Some(error),
            }
        }
        if log_base.index == 0 {
            let snapshot = None;
            return Ok(NewestSnapshot {
                snapshot,
                corrupt,
                unreadable,
            });
        }
        unreadable.map_or(Ok(()), Err)?;
        Err(match corrupt.into_iter().next() {
            Some(corruption) => SnapshotError::Unusable {
                corruption,
                log_base,
            },
            None => SnapshotError::Missing {
                dir: self.dir.clone(),
                log_base,
            },
        })
    }

    /// Opens the snapshot at `position`. Its content is verified when it is read to the end.
    ///
    /// # Errors
    ///
    /// Returns [`SnapshotError::Missing`] if it does not exist, [`SnapshotError::Unusable`] if it
    /// is corrupt, and another error if I/O fails.
    pub fn at(&self, position: LogId) -> Result<SnapshotReader, SnapshotError> {
        let dir = self.dir.clone();
        let log_base = position;
        if !self.list()?.contains(&position) {
            return Err(SnapshotError::Missing { dir, log_base });
        }
        let unusable = |corruption| SnapshotError::Unusable {
            corruption,
            log_base,
        };
        self.read(position)?.map_err(unusable)
    }

    fn read(&self, position: LogId) -> Result<Result<SnapshotReader, Corruption>, SnapshotError> {
        let path = self.dir.join(name(position));
        SnapshotReader::open(&*self.disk, &path, self.directory_id)
    }

    fn open_checked(
        &self,
        position: LogId,
    ) -> Result<Result<SnapshotReader, Corruption>, SnapshotError> {
        let mut reader = match self.read(position)? {
            Ok(reader) => reader,
            Err(corruption) => return Ok(Err(corruption)),
        };
        if reader.base.position != position {
            let what = format!(
                "the snapshot is at {}, expected {position}",
                reader.base.position
            );
            return Ok(Err(Corruption::new(reader.path, 0, what)));
        }
        Ok(reader.check()?.map(|()| reader))
    }

    /// Starts writing a snapshot of the state at `base`. It becomes visible when
    /// [`SnapshotWriter::finish`] returns.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn begin(&self, base: &SnapshotMeta) -> Result<SnapshotWriter, SnapshotError> {
        let number = self.temporaries.fetch_add(1, Ordering::Relaxed);
        let path = self.dir.join(format!("{number:016x}{TEMPORARY}"));
        let file = self.disk.create(&path);
        let file = file.map_err(|error| SnapshotError::io(&path, error))?;
        Ok(self.writer(base, file, path))
    }

    fn writer(
        &self,
        base: &SnapshotMeta,
        file: Arc<dyn DiskFile>,
        path: PathBuf,
    ) -> SnapshotWriter {
        let label = Label {
            directory_id: self.directory_id,
            base: base.clone(),
        };
        let mut buffer = label.to_record();
        buffer.reserve(BUFFER_BYTES);
        SnapshotWriter {
            store: self.clone(),
            unfinished: Unfinished {
                disk: self.disk.clone(),
                path: Some(path),
                is_kept: false,
            },
            file,
            base: label.base,
            content: buffer.len() as u64,
            written: 0,
            buffer,
            length: 0,
            checksum: 0,
        }
    }

    /// Removes the snapshot at `position`. Open readers can still read it.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn remove(&self, position: LogId) -> Result<(), SnapshotError> {
        let path = self.dir.join(name(position));
        match self.disk.remove(&path) {
            // Two writers that finish concurrently may remove the same snapshot.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed.map_err(|error| SnapshotError::io(&path, error))?,
        }
        let synced = self.disk.sync_dir(&self.dir);
        synced.map_err(|error| SnapshotError::io(&self.dir, error))
    }

    fn remove_old(&self) -> Result<(), SnapshotError> {
        let positions = self.list()?;
        let old_count = positions.len().saturating_sub(KEPT);
        positions[..old_count]
            .iter()
            .try_for_each(|position| self.remove(*position))?;
        // A partially received snapshot is obsolete once a newer snapshot is complete.
        let newest = positions.last().map(|position| name(*position));
        self.remove_parts(|part| newest.as_deref().is_some_and(|newest| part < newest))
    }
}

fn name(position: LogId) -> String {
    format!("{:016x}-{:016x}.snapshot", position.index, position.term)
}

fn parse_name(text: &str) -> Option<LogId> {
    let (index, term) = text.strip_suffix(".snapshot")?.split_once('-')?;
    let number = |digits| u64::from_str_radix(digits, 16).ok();
    let position = LogId::new(number(index)?, number(term)?);
    (name(position) == text).then_some(position)
}

/// Returns whether the store has created the file with this name.
pub(crate) fn is_own_file(name: &str) -> bool {
    parse_name(name).is_some() || file_number(name, TEMPORARY).is_some() || receive::is_part(name)
}

/// A file that is removed on drop, unless it is finished or marked to be kept.
struct Unfinished {
    disk: Arc<dyn Disk>,
    path: Option<PathBuf>,
    is_kept: bool,
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(path) = self.path.as_ref().filter(|_| !self.is_kept) {
            let _the_next_start_removes_it_otherwise = self.disk.remove(path);
        }
    }
}

/// A writer for a local or received snapshot. Dropping an unfinished writer removes its file,
/// unless the snapshot is being [received](SnapshotStore::receive).
pub struct SnapshotWriter {
    store: SnapshotStore,
    unfinished: Unfinished,
    file: Arc<dyn DiskFile>,
    base: SnapshotMeta,
    /// The offset of the content in the file.
    content: u64,
    /// The number of bytes written to the file, excluding those in `buffer`.
    written: u64,
    buffer: BytesMut,
    length: u64,
    checksum: u32,
}

littleraft_core::impl_debug!(SnapshotWriter { base, length });

impl SnapshotWriter {
    /// Returns the snapshot metadata.
    pub fn base(&self) -> &SnapshotMeta {
        &self.base
    }

    /// Returns the number of content bytes so far, which is the offset of the next chunk.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the CRC-32C of the content so far.
    pub fn checksum(&self) -> u32 {
        self.checksum
    }

    /// Appends to the content.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, after which the writer should be dropped.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        self.length += bytes.len() as u64;
        self.buffer.put_slice(bytes);
        if self.buffer.len() >= BUFFER_BYTES || self.unfinished.is_kept {
            self.write_out()?;
        }
        Ok(())
    }

    /// Writes a received chunk that starts at `offset` in the content, and returns the offset of
    /// the next chunk. Bytes that were already written are skipped, and a chunk that would leave a
    /// gap is ignored.
    ///
    /// # Errors
    ///
    /// See [`SnapshotWriter::write`].
    pub fn chunk(&mut self, offset: u64, bytes: &[u8]) -> Result<u64, SnapshotError> {
        let known = self.length.checked_sub(offset);
        let new = known.and_then(|known| bytes.get(usize::try_from(known).ok()?..));
        if let Some(new) = new {
            self.write(new)?;
        }
        Ok(self.length)
    }

    fn write_out(&mut self) -> Result<(), SnapshotError> {
        let written = self.file.write_at(&self.buffer, self.written);
        written.map_err(|error| self.failed(error))?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    fn failed(&self, error: io::Error) -> SnapshotError {
        let path = self.unfinished.path.as_deref();
        SnapshotError::io(path.unwrap_or(&self.store.dir), error)
    }

    fn end(&mut self) -> Result<(), SnapshotError> {
        let length = self.length;
        let checksum = self.checksum;
        self.buffer.put(Trailer { length, checksum }.to_record());
        self.write_out()
    }

    /// Syncs the snapshot, renames it into place, and removes all but the two newest snapshots that
    /// are not known to be corrupt. Wait for this method to return before compacting the log up to
    /// the snapshot.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, after which the snapshot may or may not exist.
    pub fn finish(mut self) -> Result<SnapshotMeta, SnapshotError> {
        self.end()?;
        let flushed = self.file.sync_data();
        flushed.map_err(|error| self.failed(error))?;
        let store = self.store.clone();
        let path = store.dir.join(name(self.base.position));
        if let Some(temporary) = &self.unfinished.path {
            let renamed = store.disk.rename(temporary, &path);
            renamed.map_err(|error| SnapshotError::io(&path, error))?;
        }
        self.unfinished.path = None;
        let synced = store.disk.sync_dir(&store.dir);
        synced.map_err(|error| SnapshotError::io(&store.dir, error))?;
        store.remove_old()?;
        Ok(self.base)
    }
}
