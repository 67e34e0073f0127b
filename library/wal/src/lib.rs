//! The storage of a replica of [Little Raft](https://docs.rs/littleraft): one log in a data directory,
//! in segments with checksums, and snapshots beside it.
//!
//! Input: the core's writes (hard state, base, entries). [`Wal::append`] makes them durable with one write and one
//! flush. A [`SnapshotWriter`] stores a snapshot.
//!
//! Output: [`Wal::open`] returns what the replica has stored. A [`Reader`] reads durable entries while appends go on.
//! [`Wal::open`] also tells an unfinished write, which it cuts off, from damage, which it refuses (rule 3).
//!
//! Reading order: `FORMAT.md` describes the files and their invariants. Begin the code with `wal.rs`, which opens the
//! log and appends to it. `segment.rs` and `record.rs` encode the bytes, `log_state.rs` holds the log's state,
//! `recovery.rs` reads the segments after a start, `upkeep.rs` prepares and drops segments. `snapshot.rs` stands alone.
//! `survivor.rs` and `plan.rs` serve a replica whose group has lost its majority, and `damaged.rs` one that gives up its data.

mod damaged;
mod directory;
mod disk;
mod error;
mod identity;
mod log_state;
mod manifest;
mod plan;
mod reader;
mod real;
mod record;
mod recovery;
mod segment;
mod small_file;
mod snapshot;
mod survivor;
mod upkeep;
mod wal;

#[cfg(test)]
mod tests;

pub use damaged::DamagedDirectory;
pub use disk::{Disk, DiskFile, DiskLock};
pub use error::{AppendError, Damage, OpenError, ReadError};
pub use identity::{Bootstrap, fresh_directory_id};
pub use reader::Reader;
pub use real::RealDisk;
pub use recovery::Torn;
pub use snapshot::{Newest, SnapshotError, SnapshotReader, SnapshotStore, SnapshotWriter};
pub use survivor::{Rewrite, Survivor};
pub use upkeep::Upkeeper;
pub use wal::{Appended, Options, Recovered, Wal};

/// The format version of all files. A directory of another version is refused.
pub(crate) const FORMAT_VERSION: u32 = 4;
