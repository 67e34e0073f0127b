//! The file system that holds a replica's write-ahead log and snapshots.
//!
//! A replica uses the [`RealDisk`], unless [`Builder::disk`](crate::Builder::disk) replaces it. Use
//! a [`MemoryDisk`] in tests, or wrap another [`Disk`] to measure I/O or to inject faults.
//!
//! ```
//! # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use littleraft::disk::MemoryDisk;
//!
//! let disk = MemoryDisk::new();
//! let replica = builder().disk(disk.clone()).start(Counter::default)?;
//! replica.propose(1).wait()?;
//! replica.stop().wait()?;
//!
//! let restarted = builder().disk(disk).start(Counter::default)?;
//! assert_eq!(restarted.propose(1).wait()?, 2);
//! # Ok(())
//! # }
//! ```

pub use littleraft_wal::{Disk, DiskFile, DiskLock, MemoryDisk, RealDisk};
