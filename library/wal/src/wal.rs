//! Opens the log and appends to it. Each append takes one write and one fsync, regardless of its
//! content.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use bytes::{BufMut, BytesMut};
use littleraft_core::{Identity, Restored, Write};

use crate::body::{encode_opening, encode_write, entry_is_sound};
use crate::crash_recovery::{ScanResult, Torn, check_length, recover};
use crate::directory::{create, lock, make_durable};
use crate::disk::{Disk, DiskFile};
use crate::error::{AppendError, Corruption, OpenError, ReadError};
use crate::identity;
use crate::log_state::{LogState, Run};
use crate::maintenance::{Index, Maintainer, MaintenanceState, Shared};
use crate::manifest::{LogOffset, Manifest};
use crate::reader::Reader;
use crate::recovery_plan::Plan;
use crate::segment::{
    ALIGNMENT, BATCH_HEADER_BYTES, BatchHeader, Chain, SEGMENT_HEADER_BYTES, Segment,
    SegmentHeader, segment_identity,
};

/// The size limit of one append, in bytes.
pub(crate) const APPEND_BYTES_MAX: usize = 1 << 30;
/// The maximum size of the buffer that is reused between appends, in bytes.
const BUFFER_BYTES_KEPT: usize = 4 << 20;

/// The size settings of the log, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The full size of a segment, at least 1 KiB. The first segment is 1 MiB, and sizes double
    /// until they reach this value.
    pub segment_bytes: u64,
    /// The size limit for the newest entries that are returned in [`RecoveredLog`], measured by
    /// [`Entry::bytes`]. The last entry is always included.
    ///
    /// [`Entry::bytes`]: littleraft_core::Entry::bytes
    pub tail_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            tail_bytes: 16 << 20,
        }
    }
}

impl Options {
    pub(crate) fn segment_bytes(&self) -> u64 {
        self.segment_bytes.max(1 << 10)
    }

    pub(crate) fn first_bytes(&self) -> u64 {
        self.segment_bytes().min(1 << 20)
    }

    /// Returns the number of bytes at the end of the last segment that are reserved for
    /// [`Wal::make_room`].
    fn kept_bytes(&self) -> u64 {
        (self.first_bytes() / 4).min(16 << 10)
    }
}

/// The contents of a data directory, as returned by [`Wal::open`].
#[derive(Debug)]
pub struct RecoveredLog {
    /// The replica's identity.
    pub identity: Identity,
    /// The stored state.
    pub restored: Restored,
    /// The torn write that was truncated, if any. The caller should log it.
    pub torn: Option<Torn>,
}

/// The result of a successful, durable append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Whether the next segment cannot be preallocated, because the disk is full or too many files
    /// are open. While this flag is set, only the rest of the active segment is available, so the
    /// caller should reject proposals and transfer leadership. [`Wal::maintenance`] clears the flag
    /// when space is available again.
    pub low_space: bool,
}

/// The write-ahead log in a data directory.
///
/// One thread appends. [`Wal::reader`] and [`Wal::maintainer`] return handles for other threads.
/// Any error except [`AppendError::NoSpace`], [`AppendError::TooLarge`] and
/// [`AppendError::BadEntry`] closes the log permanently.
pub struct Wal {
    shared: Arc<Shared>,
    active: Arc<Segment>,
    /// The offset of the next batch. All batches before it are synced.
    end: u64,
    chain: Chain,
    /// Whether the next batch must start a new segment, because a torn write follows `end`.
    must_roll: bool,
    /// The manifest's file and path. They are kept here so that they can be used without taking the
    /// lock, which the maintenance thread may hold.
    manifest: (Arc<dyn DiskFile>, PathBuf),
    /// The reusable buffer for encoding batches.
    buffer: BytesMut,
}

impl Wal {
    /// Opens or creates the log in `dir`. Only one process can have it open at a time.
    ///
    /// A new directory gets the identity `new`, and an existing one keeps its own. This runs crash
    /// recovery, and syncs the recovered state again.
    ///
    /// # Errors
    ///
    /// See [`OpenError`].
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
        new: &Identity,
    ) -> Result<(Self, RecoveredLog), OpenError> {
        disk.create_dir(dir)
            .map_err(|error| OpenError::io(dir, error))?;
        let lock = lock(&*disk, dir)?;
        let (identity, plan) = match identity::load(&*disk, dir)? {
            Some((recorded, true)) => {
                let plan = Plan::load(&*disk, dir, &recorded)?;
                (
                    plan.as_ref()
                        .map_or(recorded, |plan| plan.new_identity(recorded)),
                    plan,
                )
            }
            unfinished => {
                if let Some((recorded, _)) = &unfinished {
                    Plan::check_absent(&*disk, dir, recorded)?;
                }
                create(&*disk, dir, &options, new)?;
                (*new, None)
            }
        };
        let manifest = Manifest::load(&*disk, dir, identity.directory_id)?;
        let found = recover(&*disk, dir, identity.directory_id, manifest.listed())?;
        let newest_batch = found
            .newest_batch
            .clone()
            .map(|range| (&*found.active, range));
        let mut recycled = make_durable(&*disk, dir, &identity, &manifest, newest_batch, &options)?;
        // A killed process may have left an existing identity in the page cache only.
        store_identity(&*disk, dir, &identity, &mut recycled)?;
        let maintenance = MaintenanceState {
            manifest,
            spare: found.spare.clone(),
            recycled,
            lock: Some(lock),
        };
        let torn = found.torn.clone();
        let mut wal = Self::assemble(
            disk,
            dir,
            options,
            identity.directory_id,
            maintenance,
            found,
        );
        if let Some(plan) = &plan {
            plan.append_missing(&mut wal)?;
        }
        let restored = wal.restored()?;
        Ok((
            wal,
            RecoveredLog {
                identity,
                restored,
                torn,
            },
        ))
    }

    /// Returns the identity stored in `dir`, or `None` if the directory was never opened. It
    /// neither locks nor modifies the directory.
    ///
    /// # Errors
    ///
    /// See [`OpenError`].
    pub fn identity(disk: &dyn Disk, dir: &Path) -> Result<Option<Identity>, OpenError> {
        let Some((recorded, true)) = identity::load(disk, dir)? else {
            return Ok(None);
        };
        Ok(Some(match Plan::load(disk, dir, &recorded)? {
            Some(plan) => plan.new_identity(recorded),
            None => recorded,
        }))
    }

    /// Durably replaces the stored identity.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    ///
    /// # Panics
    ///
    /// Panics if the directory id differs, because all files of the log depend on it.
    pub fn set_identity(&mut self, identity: &Identity) -> Result<(), OpenError> {
        assert_eq!(identity.directory_id, self.shared.directory_id);
        identity::store(&*self.shared.disk, &self.shared.dir, identity)
    }

    pub(crate) fn assemble(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
        directory_id: u64,
        maintenance: MaintenanceState,
        found: ScanResult,
    ) -> Self {
        let index = Index {
            log: found.log,
            segments: found.segments,
            active_number: found.active.number,
            active_bytes: found.active.bytes,
            synced: LogOffset {
                segment: found.active.number,
                offset: found.end,
            },
        };
        let manifest = &maintenance.manifest;
        let manifest = (manifest.file().clone(), manifest.path().to_path_buf());
        let shared = Shared {
            disk,
            dir: dir.to_path_buf(),
            options,
            directory_id,
            index: RwLock::new(index),
            maintenance: Mutex::new(maintenance),
            low_space: AtomicBool::new(false),
            closed: Mutex::new(None),
        };
        Self {
            shared: Arc::new(shared),
            active: found.active,
            end: found.end,
            chain: found.chain,
            must_roll: found.must_roll,
            manifest,
            buffer: BytesMut::new(),
        }
    }

    pub(crate) fn with_log<T>(&self, look: impl FnOnce(&LogState) -> T) -> T {
        let index = self.shared.index.read();
        look(&index.unwrap_or_else(PoisonError::into_inner).log)
    }

    pub(crate) fn with_manifest<T>(&self, look: impl FnOnce(&Manifest) -> T) -> T {
        look(&self.shared.maintenance().manifest)
    }

    pub(crate) fn restored(&self) -> Result<Restored, OpenError> {
        let log = self.with_log(LogState::draft);
        Ok(Restored {
            hard_state: log.hard_state,
            base: log.base,
            terms: log.terms,
            last: log.last,
            memberships: log.memberships,
            tail: self.reader().tail(self.shared.options.tail_bytes)?,
        })
    }

    /// Persists the writes in order, with one write system call and one fsync.
    ///
    /// When this returns, all writes are durable and readable. An empty list is allowed.
    ///
    /// If the disk is full and one of the writes contains snapshot metadata that frees a segment,
    /// that metadata is stored first. The metadata remains stored even if the writes are then
    /// rejected.
    ///
    /// # Errors
    ///
    /// After [`AppendError::NoSpace`], [`AppendError::TooLarge`] or [`AppendError::BadEntry`],
    /// nothing other than that metadata was written. Any other error closes the log permanently.
    ///
    /// # Panics
    ///
    /// Panics if a write's entries are not contiguous with the log.
    pub fn append(&mut self, writes: &[&Write]) -> Result<Appended, AppendError> {
        self.shared.check_open()?;
        if writes.is_empty() {
            return Ok(self.shared.appended());
        }
        self.check(writes)?;
        let kept = self.shared.options.kept_bytes();
        let runs = match self.write_batch(writes, kept) {
            Err(AppendError::NoSpace { .. }) if self.make_room(writes)? => {
                self.write_batch(writes, kept)?
            }
            written => written?,
        };
        self.commit(writes, runs);
        Ok(self.shared.appended())
    }

    /// Stores the snapshot metadata from `writes` ahead of the writes themselves, and drops the
    /// segments that the snapshot covers. Returns whether suitable metadata was found.
    ///
    /// Without this step, a log that has filled its disk would stay full, because the metadata that
    /// frees space would be queued after the writes that need the space.
    fn make_room(&mut self, writes: &[&Write]) -> Result<bool, AppendError> {
        let active = self.active.number;
        let Some(write) = self.with_log(|log| log.write_that_frees_a_segment(writes, active))
        else {
            return Ok(false);
        };
        let runs = self.write_batch(&[&write], 0)?;
        self.commit(&[&write], runs);
        self.shared.maintain()?;
        Ok(true)
    }

    /// Records the end of the log in the manifest, so that crash recovery cannot mistake the loss
    /// of earlier appends for a torn write. Call this about once per second, and before closing the
    /// log. It does no I/O if nothing was appended since the last checkpoint.
    ///
    /// # Errors
    ///
    /// Returns [`AppendError::Failed`] or [`AppendError::Closed`].
    pub fn checkpoint(&self) -> Result<(), AppendError> {
        self.shared.checkpoint()
    }

    /// Checks that the manifest and the active segment are still in the log's directory. Writes to
    /// a deleted file succeed, but the data would be missing after a restart.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Corrupt`] if either file or the directory was deleted, renamed or
    /// replaced, or if the segment was truncated. Do not acknowledge further appends after this
    /// error. Returns [`ReadError::Io`] if the check could not be performed, in which case the
    /// files may still be intact.
    pub fn check_files(&self) -> Result<(), ReadError> {
        let (manifest, path) = &self.manifest;
        check_location(&**manifest, path)?;
        let Segment { file, path, .. } = &*self.active;
        check_location(&**file, path)?;
        let length = file.length().map_err(|error| ReadError::io(path, error))?;
        Ok(check_length(&self.active, length, self.active.bytes)?)
    }

    /// Drops compacted segments, and preallocates the next segment if necessary. Call this soon
    /// after each append, and repeatedly while [`Appended::low_space`] is set. It usually has
    /// nothing to do.
    ///
    /// # Errors
    ///
    /// Returns [`AppendError::Failed`] or [`AppendError::Closed`]. A full disk is not an error, and
    /// is reported through `low_space`.
    pub fn maintenance(&mut self) -> Result<Appended, AppendError> {
        self.shared.maintain()
    }

    /// Returns a handle for running [`Wal::maintenance`] on another thread, off the append path.
    pub fn maintainer(&self) -> Maintainer {
        Maintainer {
            shared: self.shared.clone(),
        }
    }

    /// Returns a handle for reading durable entries concurrently with appends.
    pub fn reader(&self) -> Reader {
        Reader {
            shared: self.shared.clone(),
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.shared.dir
    }

    /// Returns the directory for the snapshots, to be opened as a
    /// [`SnapshotStore`](crate::SnapshotStore).
    pub fn snapshots_dir(&self) -> PathBuf {
        self.shared.dir.join("snapshots")
    }

    /// Validates writes before they are stored, so that crash recovery never has to reject them.
    pub(crate) fn check(&self, writes: &[&Write]) -> Result<(), AppendError> {
        let mut draft = self.with_log(LogState::draft);
        let mut bytes = 0;
        for write in writes {
            let bad = write.entries.iter().find(|entry| !entry_is_sound(entry));
            if let Some(entry) = bad {
                return Err(AppendError::BadEntry {
                    index: entry.position.index,
                });
            }
            draft.apply(write.hard_state, write.base.as_deref(), &write.entries, &[]);
            bytes += write
                .entries
                .iter()
                .map(|entry| entry.bytes())
                .sum::<usize>();
        }
        if bytes > APPEND_BYTES_MAX {
            return Err(AppendError::TooLarge {
                bytes: bytes as u64,
                limit: APPEND_BYTES_MAX as u64,
            });
        }
        Ok(())
    }

    /// Writes and syncs one batch, and returns the locations of each write's entries. If the active
    /// segment is full, the batch is written to the next segment. The batch is rejected if it would
    /// leave fewer than `kept` bytes free and no next segment is available.
    fn write_batch(&mut self, writes: &[&Write], kept: u64) -> Result<Vec<Vec<Run>>, AppendError> {
        let mut buffer = std::mem::take(&mut self.buffer);
        let written = self.write_batch_from(&mut buffer, writes, kept);
        if buffer.capacity() <= BUFFER_BYTES_KEPT {
            self.buffer = buffer;
        }
        written
    }

    fn write_batch_from(
        &mut self,
        buffer: &mut BytesMut,
        writes: &[&Write],
        kept: u64,
    ) -> Result<Vec<Vec<Run>>, AppendError> {
        let mut runs = encode_batch(buffer, 0, None, writes);
        let needed = self.end + buffer.len().next_multiple_of(ALIGNMENT) as u64;
        let body = if self.must_roll || needed > self.active.bytes {
            runs =
                self.with_log(|log| encode_batch(buffer, SEGMENT_HEADER_BYTES, Some(log), writes));
            self.write_next_segment(buffer, kept)?
        } else {
            if needed + kept > self.active.bytes {
                self.next_segment(0)?;
            }
            self.write_to_active_segment(buffer)?
        };
        for run in runs.iter_mut().flatten() {
            run.span.segment = self.active.number;
            run.span.offset += body;
        }
        Ok(runs)
    }

    /// Writes the batch at the end of the active segment. Returns the offset of its body.
    fn write_to_active_segment(&mut self, buffer: &mut BytesMut) -> Result<u64, AppendError> {
        let identity = segment_identity(self.shared.directory_id, self.active.number);
        let checksum = BatchHeader::write(buffer, identity, self.chain, false);
        self.write_synced(&self.active, buffer, self.end)?;
        Ok(self.advance(self.end, buffer.len(), checksum))
    }

    /// Starts the next segment with this batch. The segment header, the opening record and the
    /// writes still take one write and one fsync.
    fn write_next_segment(&mut self, buffer: &mut BytesMut, kept: u64) -> Result<u64, AppendError> {
        let need = buffer.len().next_multiple_of(ALIGNMENT) as u64 + kept;
        let next = self.next_segment(need)?;
        let identity = segment_identity(self.shared.directory_id, next.number);
        let header = SegmentHeader {
            identity,
            previous_end: self.end,
            chain: self.chain,
            bytes: next.bytes,
        };
        buffer[..SEGMENT_HEADER_BYTES].copy_from_slice(&header.to_bytes());
        let batch = &mut buffer[SEGMENT_HEADER_BYTES..];
        let checksum = BatchHeader::write(batch, identity, self.chain, true);
        self.write_synced(&next, buffer, 0)?;
        self.begin(next);
        let bytes = buffer.len() - SEGMENT_HEADER_BYTES;
        Ok(self.advance(SEGMENT_HEADER_BYTES as u64, bytes, checksum))
    }

    fn next_segment(&self, need: u64) -> Result<Arc<Segment>, AppendError> {
        let mut maintenance = self.shared.maintenance();
        // Skip zero-filling, because it would delay this append. The trade-off is that later
        // appends to this segment are slower.
        let ready = self.shared.prepare(&mut maintenance, need, false)?;
        let spare = maintenance.spare.clone().filter(|_| ready);
        spare.ok_or_else(|| AppendError::NoSpace {
            dir: self.shared.dir.clone(),
            bytes: need,
        })
    }

    fn write_synced(
        &self,
        segment: &Segment,
        bytes: &[u8],
        offset: u64,
    ) -> Result<(), AppendError> {
        let written = segment.file.write_at(bytes, offset);
        // A failed write or fsync is never retried, because the page cache can no longer be
        // trusted.
        written
            .and_then(|()| segment.file.sync_data())
            .map_err(|error| self.shared.fail(segment.path.clone(), error))
    }

    /// Makes `next` the active segment, after its first batch has been synced. `maintenance` then
    /// preallocates a new spare.
    fn begin(&mut self, next: Arc<Segment>) {
        self.shared.maintenance().spare = None;
        let index = self.shared.index.write();
        let mut index = index.unwrap_or_else(PoisonError::into_inner);
        index.active_number = next.number;
        index.active_bytes = next.bytes;
        index.segments.insert(next.number, next.clone());
        self.active = next;
        self.must_roll = false;
    }

    /// Advances the end of the chain past the batch at `offset`, and returns the offset of the
    /// batch's body.
    fn advance(&mut self, offset: u64, bytes: usize, checksum: u32) -> u64 {
        self.end = offset + bytes.next_multiple_of(ALIGNMENT) as u64;
        self.chain = Chain {
            next: self.chain.next + 1,
            checksum,
        };
        offset + BATCH_HEADER_BYTES as u64
    }

    /// Applies the synced writes to the index, which makes their entries readable.
    fn commit(&self, writes: &[&Write], runs: Vec<Vec<Run>>) {
        let index = self.shared.index.write();
        let mut index = index.unwrap_or_else(PoisonError::into_inner);
        index.synced = LogOffset {
            segment: self.active.number,
            offset: self.end,
        };
        for (write, runs) in writes.iter().zip(runs) {
            index.log.apply(
                write.hard_state,
                write.base.as_deref(),
                &write.entries,
                &runs,
            );
        }
    }
}

impl Drop for Wal {
    /// Releases the directory's lock, even if readers still exist.
    fn drop(&mut self) {
        let mut maintenance = self.shared.maintenance();
        self.shared.close("the log was dropped".into());
        maintenance.lock = None;
    }
}

fn check_location(file: &dyn DiskFile, path: &Path) -> Result<(), ReadError> {
    if !file
        .is_at(path)
        .map_err(|error| ReadError::io(path, error))?
    {
        let what = "the file or its directory was deleted, renamed or replaced while in use (if it was renamed, move it back)";
        return Err(Corruption::new(path, 0, what).into());
    }
    Ok(())
}

/// Encodes a batch, leaving space at the front for the batch header and for `lead` additional bytes
/// before the header.
fn encode_batch(
    buffer: &mut BytesMut,
    lead: usize,
    opening: Option<&LogState>,
    writes: &[&Write],
) -> Vec<Vec<Run>> {
    let body = lead + BATCH_HEADER_BYTES;
    buffer.clear();
    buffer.put_bytes(0, body);
    if let Some(log) = opening {
        encode_opening(log, buffer);
    }
    writes
        .iter()
        .map(|write| encode_write(write, body, buffer))
        .collect()
}

/// Stores the identity. If the disk is full, it deletes the recycled files and retries.
fn store_identity(
    disk: &dyn Disk,
    dir: &Path,
    identity: &Identity,
    recycled: &mut Vec<PathBuf>,
) -> Result<(), OpenError> {
    let stored = identity::store(disk, dir, identity);
    if recycled.is_empty() || !matches!(stored, Err(OpenError::NoSpace { .. })) {
        return stored;
    }
    for path in recycled.drain(..) {
        let removed = disk.remove(&path);
        removed.map_err(|error| OpenError::io(&path, error))?;
    }
    identity::store(disk, dir, identity)
}
