//! Traits for replacing the built-in write-ahead log.

pub use little_raft_engine::memory_storage::MemoryStorage;
pub use little_raft_engine::storage::{
    Arriving, SnapshotMeta, Entry, EntryKind, HardState, Identity, LogReader, Opened, Restored,
    SnapshotFiles, SnapshotSink, SnapshotStream, Space, Storage, Write,
};
