//! The traits for a replica's storage: a log, and snapshots.

use std::io::{self, Read, Seek, Write as _};
use std::sync::Arc;

use little_raft_core::Position;

use crate::error::StorageError;

pub use little_raft_core::{Base, Entry, EntryKind, HardState, Identity, Restored, Write};

/// The storage of a replica. A write-ahead log in files is built in, and [`MemoryStorage`](crate::memory_storage::MemoryStorage) for tests;
/// implement this for anything else.
///
/// One thread uses it at a time: the log writer. Others read through [`reader`](Self::reader) and keep snapshots
/// through [`snapshots`](Self::snapshots), while the log writer goes on.
pub trait Storage: Send + 'static {
    /// Opens or creates the storage. It is called once, before any other method but
    /// [`identity`](Self::identity).
    ///
    /// A new storage records `bootstrap` as its identity, and an existing one keeps its own. In both
    /// cases, it durably increments [`Identity::boot`], which is 0 in `bootstrap`.
    ///
    /// A new storage returns `Restored::default()`. If [`tail`](Restored::tail) is the whole log, an
    /// existing one only needs to add the hard state and the base. A replica refuses to start if
    /// the parts contradict each other.
    ///
    /// # Errors
    /// If the storage is corrupt, is in use, or belongs to another cluster or replica.
    fn open(&mut self, bootstrap: &Identity) -> Result<Opened, StorageError>;

    /// The identity of the replica that it belongs to, if it was opened before. May be called before [`open`](Self::open).
    /// Only a replica that joins a group needs it: at its first start it asks the group's members instead.
    ///
    /// # Errors
    /// When it can't be read.
    fn identity(&self) -> Result<Option<Identity>, StorageError> {
        Ok(None)
    }

    /// Makes these writes durable, in this order, and returns after that (rule 1). With nothing to write, it only
    /// looks whether there is room again.
    ///
    /// # Errors
    /// [`StorageError::NoSpace`] if nothing of it was written and trying again later may succeed. Any other error
    /// stops the replica (rule 2).
    fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError>;

    /// Called between appends about once a second, and at shutdown, for periodic work.
    ///
    /// # Errors
    /// Any error stops the replica. Return [`StorageError::Damaged`] if stored data was lost.
    fn maintain(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Reads the log while others append to it.
    fn reader(&self) -> Arc<dyn LogReader>;

    /// Keeps the snapshots.
    fn snapshots(&self) -> Arc<dyn SnapshotFiles>;
}

/// The contents of a storage when it is opened.
#[derive(Clone, Debug)]
pub struct Opened {
    /// The replica's identity, with `boot` already counted up.
    pub identity: Identity,
    /// The log.
    pub restored: Restored,
    /// The snapshots it holds, oldest first: only such as are whole and undamaged.
    pub snapshots: Vec<Base>,
}

/// How much room there is after an append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// The room runs out: take no new proposals. What was appended is durable all the same.
    pub low: bool,
}

/// Reads entries of a log that grows meanwhile.
pub trait LogReader: Send + Sync + 'static {
    /// The entries from `first` to `last`, or fewer from `first` on once they exceed `bytes_max`; at least one.
    ///
    /// # Errors
    /// [`StorageError::Compacted`] if the log begins after `first` by now, and any other when they can't be read.
    fn entries(&self, first: u64, last: u64, bytes_max: usize) -> Result<Vec<Entry>, StorageError>;

    /// The free space where the log is, in bytes, or `None` if that is unknown. The log that followers need takes half of it at
    /// most. It is asked after each batch of commands, so it must be quick.
    fn free_bytes(&self) -> Option<u64> {
        None
    }
}

/// Keeps the two newest snapshots.
pub trait SnapshotFiles: Send + Sync + 'static {
    /// Begins a snapshot. Nobody sees it before [`SnapshotSink::finish`].
    ///
    /// # Errors
    /// When there is no room for it, or it can't be made.
    fn create(&self, base: &Base) -> Result<Box<dyn SnapshotSink>, StorageError>;

    /// Begins a snapshot that arrives, or goes on with it: `content`, of digits, letters and dashes, tells those of one
    /// base apart. What arrived of it should outlive its sink, as long as no other is received. It need not be durable:
    /// the whole is checked before it is finished.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    fn receive(&self, base: &Base, content: &str) -> Result<Arriving, StorageError> {
        let _ = content;
        self.create(base).map(Arriving::begin)
    }

    /// Opens the snapshot at `position`. Damage is reported by the reader at the latest at its end, if all is read.
    ///
    /// # Errors
    /// When it is not there, or can't be read.
    fn open(&self, position: Position) -> Result<Box<dyn SnapshotStream>, StorageError>;

    /// The positions of the snapshots, so that they can be checked for damage now and then; default: none.
    fn positions(&self) -> Vec<Position> {
        Vec::new()
    }

    /// Removes the snapshots at `index` and before it: the state machine is durable, and needs them no more.
    ///
    /// # Errors
    /// When one can't be removed.
    fn remove_to(&self, index: u64) -> Result<(), StorageError>;
}

/// A snapshot that arrives.
pub struct Arriving {
    /// Takes what comes next.
    pub sink: Box<dyn SnapshotSink>,
    /// How many bytes it has.
    pub length: u64,
    /// Their CRC-32C.
    pub checksum: u32,
}

impl Arriving {
    /// Nothing has arrived yet.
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

/// A snapshot being written. Dropped before it is finished, it leaves no trace, unless it is
/// [received](SnapshotFiles::receive).
pub trait SnapshotSink: io::Write + Send {
    /// Makes it durable and visible, whole (rule 10); of those before it, only the newest is kept.
    ///
    /// # Errors
    /// When it could not be made durable; it is then not visible.
    fn finish(self: Box<Self>) -> Result<(), StorageError>;

    /// Gives it up: it leaves no trace, also if it was received.
    fn discard(self: Box<Self>) {}
}

/// Copies a whole view into a snapshot.
pub fn save(
    files: &dyn SnapshotFiles,
    base: &Base,
    view: &mut dyn crate::raw::Snapshot,
) -> Result<(), StorageError> {
    let mut sink = files.create(base)?;
    let mut buffer = io::BufWriter::with_capacity(256 * 1024, &mut sink);
    let written = view.write_to(&mut buffer).and_then(|()| buffer.flush());
    drop(buffer);
    written.map_err(|error| {
        StorageError::fatal(format!("a snapshot could not be written: {error}"))
    })?;
    sink.finish()
}
