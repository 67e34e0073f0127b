//! The storage layer of [Little Raft](https://docs.rs/littleraft): a segmented, checksummed
//! write-ahead log (WAL) and a snapshot store in one data directory.
//!
//! [`Wal::append`] persists the core's writes (hard state, snapshot metadata and entries) with one
//! write and one fsync. A [`SnapshotWriter`] stores a snapshot.
//!
//! [`Wal::open`] returns the stored state. It truncates a torn write at the end of the log, and
//! returns an error for corruption. A [`Reader`] reads durable entries concurrently with appends.
//!
//! # Source layout
//!
//! `FORMAT.md` describes the files and their invariants. Start with `wal.rs`, which appends to the
//! log, and `open.rs`, which opens it.
//!
//! - `record.rs`, `segment.rs` and `body.rs` define the encoding.
//! - `log_state.rs` holds the in-memory state of the log, and `run.rs` the places of its entries.
//! - `crash_recovery/` scans the segments at startup.
//! - `maintenance.rs` preallocates and deletes segments, and `zeros.rs` prepares their blocks.
//! - `journal/` lets several logs share their fsyncs.
//! - `snapshot/` stores snapshots, independently of the log.
//! - `disk.rs` defines the file system, which `real_disk.rs` and `memory_disk/` implement.
//! - `fs.rs` wraps that file system, so that each I/O error has a path.
//! - `corrupt_dir.rs` inspects a corrupt directory before a repair.
//! - `corrupt_prefix.rs` drops corrupt entries that a state covers.

#![warn(missing_debug_implementations)]

mod ballast;
mod body;
mod corrupt_dir;
mod corrupt_prefix;
mod crash_recovery;
mod directory;
mod disk;
mod error;
mod fs;
mod identity;
mod journal;
mod log_state;
mod maintenance;
mod manifest;
mod memory_disk;
mod open;
mod platform;
mod reader;
mod real_disk;
mod record;
mod run;
mod segment;
mod snapshot;
mod suffix;
mod wal;
mod zeros;

#[cfg(test)]
mod tests;

pub use ballast::noise;
pub use corrupt_dir::CorruptDirectory;
pub use corrupt_prefix::drop_corrupt_prefix;
pub use crash_recovery::Torn;
pub use disk::{Disk, DiskFile, DiskLock};
pub use error::{Corruption, Error};
pub use journal::{Journal, MarkedLog, StoredJournal};
pub use maintenance::Maintainer;
pub use memory_disk::MemoryDisk;
pub use open::{OfflineWal, RecoveredLog};
pub use reader::Reader;
pub use real_disk::RealDisk;
pub use snapshot::{NewestSnapshot, SnapshotReader, SnapshotStore, SnapshotWriter};
pub use wal::{Appended, Options, Wal};

/// The format version of the records that are written.
pub(crate) const FORMAT_VERSION: u32 = 13;
/// The versions that are read, whose records have the same layout. Any other is rejected.
pub(crate) const READABLE_VERSIONS: [u32; 2] = [FORMAT_VERSION, 12];
