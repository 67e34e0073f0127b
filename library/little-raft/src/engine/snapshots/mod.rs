//! How snapshots are read, sent and stored, and how much of the log is kept.

pub(in crate::engine) mod compaction;
pub(in crate::engine) mod files;
pub(in crate::engine) mod pieces;
pub(in crate::engine) mod snapshot_sender;
pub(in crate::engine) mod source;
