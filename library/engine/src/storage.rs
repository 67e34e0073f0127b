//! Traits for storing a replica's log and snapshots.

use std::io::{self, Read, Seek, Write as _};
use std::sync::Arc;

use littleraft_core::LogId;
pub use littleraft_core::{Entry, EntryKind, HardState, Identity, Restored, SnapshotMeta, Write};

use crate::error::StorageError;

/// The storage backend of a replica.
///
/// The write-ahead log is the only implementation outside tests.
///
/// Only the log writer thread calls these methods. Other threads concurrently read entries through
/// [`reader`](Self::reader) and access snapshots through [`snapshots`](Self::snapshots).
pub trait Storage: Send + 'static {
    /// Opens or creates the storage. This method is called once, before any other method.
    ///
    /// A new storage durably records the identity `new`. An existing storage returns its own.
    ///
    /// # Errors
    ///
    /// Fails if the storage is corrupt or in use.
    fn open(&mut self, new: &Identity) -> Result<Opened, StorageError>;

    /// Atomically and durably replaces the stored identity, when the replica joins a cluster. The
    /// directory id does not change.
    ///
    /// # Errors
    ///
    /// Any error stops the replica.
    fn set_identity(&mut self, identity: &Identity) -> Result<(), StorageError>;

    /// Persists the writes in order, and returns only when they are durable. If `writes` is empty,
    /// it only checks whether space is available again.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::NoSpace`] if nothing was written and a retry may succeed. Any other
    /// error stops the replica.
    fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError>;

    /// Performs periodic maintenance. It is called between appends about once per second, and at
    /// shutdown.
    ///
    /// # Errors
    ///
    /// Any error stops the replica. Return [`StorageError::Corrupt`] if stored data was lost.
    fn maintain(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Returns a handle for reading the log concurrently with appends.
    fn reader(&self) -> Arc<dyn LogReader>;

    /// Returns the snapshot store.
    fn snapshots(&self) -> Arc<dyn SnapshotFiles>;
}

/// The contents of a storage when it is opened.
#[derive(Clone, Debug)]
pub struct Opened {
    /// The replica's identity.
    pub identity: Identity,
    /// The log.
    pub restored: Restored,
    /// The complete, intact snapshots, oldest first.
    pub snapshots: Vec<SnapshotMeta>,
}

/// The state of the disk space after an append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Whether space is running low, in which case new proposals should be rejected. The writes
    /// that were just appended are durable regardless.
    pub low: bool,
}

/// Reads log entries concurrently with appends.
pub trait LogReader: Send + Sync + 'static {
    /// Returns the entries `first..=last`, or a non-empty prefix of them if they exceed
    /// `max_bytes`.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Compacted`] if `first` has been compacted, and another error if the
    /// entries cannot be read.
    fn entries(&self, first: u64, last: u64, max_bytes: usize) -> Result<Vec<Entry>, StorageError>;

    /// Returns the free space that the log may use in bytes, or `None` if it is unknown. At most
    /// half of the free space is used to retain entries for followers. This method is called after
    /// each batch of commands, so it must be fast.
    fn free_bytes(&self) -> Option<u64> {
        None
    }
}

/// A snapshot store that keeps the two newest snapshots.
pub trait SnapshotFiles: Send + Sync + 'static {
    /// Starts writing a snapshot, which stays invisible until [`SnapshotSink::finish`].
    ///
    /// # Errors
    ///
    /// Fails if the disk is full or the snapshot cannot be created.
    fn create(&self, base: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StorageError>;

    /// Starts or resumes receiving a snapshot. `content` consists of letters, digits and dashes,
    /// and distinguishes snapshots with the same base.
    ///
    /// Received data should be kept after the sink is dropped, until a different snapshot is
    /// received, so that a transfer can resume. The data does not have to be durable, because the
    /// whole snapshot is verified before it is finished.
    ///
    /// # Errors
    ///
    /// See [`create`](Self::create).
    fn receive(&self, base: &SnapshotMeta, content: &str) -> Result<PartialSnapshot, StorageError> {
        let _ = content;
        self.create(base).map(PartialSnapshot::begin)
    }

    /// Opens the snapshot at `position`. If the snapshot is corrupt, the stream must return an
    /// error by the time it has been read to the end.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot does not exist or cannot be read.
    fn open(&self, position: LogId) -> Result<Box<dyn SnapshotStream>, StorageError>;

    /// Removes the snapshots up to and including `index`, which are no longer needed.
    ///
    /// # Errors
    ///
    /// Fails if a snapshot cannot be removed.
    fn remove_up_to(&self, index: u64) -> Result<(), StorageError>;
}

/// A partially received snapshot.
pub struct PartialSnapshot {
    /// The sink for the remaining data.
    pub sink: Box<dyn SnapshotSink>,
    /// The number of bytes received so far.
    pub length: u64,
    /// The CRC-32C of those bytes.
    pub checksum: u32,
}

littleraft_core::impl_debug!(PartialSnapshot { length, checksum });

impl PartialSnapshot {
    /// Creates a transfer that has received no data yet.
    pub fn begin(sink: Box<dyn SnapshotSink>) -> Self {
        Self {
            sink,
            length: 0,
            checksum: 0,
        }
    }
}

/// A snapshot being read.
pub trait SnapshotStream: Read + Seek + Send {}

impl<S: Read + Seek + Send> SnapshotStream for S {}

/// A snapshot being written. Dropping an unfinished sink deletes its data, unless the sink was
/// created by [`receive`](SnapshotFiles::receive).
pub trait SnapshotSink: io::Write + Send {
    /// Atomically makes the snapshot durable and visible. Of the earlier snapshots, only the newest
    /// is kept.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot cannot be made durable, in which case it is not visible.
    fn finish(self: Box<Self>) -> Result<(), StorageError>;

    /// Abandons the snapshot and deletes its data, even if it is being received.
    fn discard(self: Box<Self>) {}
}

/// Saves a view as a snapshot.
pub fn save(
    files: &dyn SnapshotFiles,
    base: &SnapshotMeta,
    view: &mut dyn crate::raw::Snapshot,
) -> Result<(), StorageError> {
    let mut sink = files.create(base)?;
    let mut buffer = io::BufWriter::with_capacity(256 * 1024, &mut sink);
    let written = view.write_to(&mut buffer).and_then(|()| buffer.flush());
    drop(buffer);
    written.map_err(|error| StorageError::fatal(format!("cannot write a snapshot: {error}")))?;
    sink.finish()
}
