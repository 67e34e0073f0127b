//! Snapshot transfer and log compaction.

pub(crate) mod compaction;
pub(crate) mod snapshot_sender;
pub(crate) mod source;
pub(crate) mod stream;
