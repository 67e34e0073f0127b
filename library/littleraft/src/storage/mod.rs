//! Adapts the write-ahead log to the engine's storage traits.

mod maintenance;
pub(crate) mod staging;
pub(crate) mod wal;
