//! Traits for replacing the built-in write-ahead log.

pub use little_raft_core::Vote;
pub use little_raft_engine::memory_storage::MemoryStorage;
pub use little_raft_engine::storage::{
    Entry, EntryKind, HardState, Identity, LogReader, Opened, PartialSnapshot, Restored,
    SnapshotFiles, SnapshotMeta, SnapshotSink, SnapshotStream, Space, Storage, Write,
};
