//! Traits for replacing the built-in write-ahead log.

mod maintenance;
pub(crate) mod staging;
pub(crate) mod wal;

pub use littleraft_engine::memory_storage::MemoryStorage;
pub use littleraft_engine::storage::{
    Entry, EntryKind, HardState, Identity, LogReader, Opened, PartialSnapshot, Restored,
    SnapshotFiles, SnapshotMeta, SnapshotSink, SnapshotStream, Space, Storage, Write,
};
