//! How snapshots are read, sent and stored, and how much of the log is kept.

pub(crate) mod compaction;
pub(crate) mod files;
pub(crate) mod pieces;
pub(crate) mod snapshot_sender;
pub(crate) mod source;
