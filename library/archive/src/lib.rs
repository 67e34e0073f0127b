//! Continuous archiving and point-in-time recovery for Little Raft.
//!
//! The leader uploads snapshots and log entries to an object store. Every entry has a timestamp, so
//! replaying the entries after a snapshot reconstructs the state at any point in time. This works
//! for any state machine.
//!
//! - [`Archive::attach`] prevents a cluster that has lost all of its disks from starting empty.
//! - [`Archive::write`] archives a running cluster.
//! - [`Archive::replay`] replays a new state machine up to a [`RecoveryTarget`], and
//!   [`PastState::restore`] creates a new cluster from the result.
//! - [`Archive::contents`] lists the time ranges that can be restored, and [`Archive::verify`]
//!   checks that their objects are intact.
//!
//! Each cluster writes its own *timeline*, and a restored cluster starts a new one. See
//! `library/examples/archive.rs` for a complete program.
//!
//! All functions are blocking. The crate uses an internal async runtime for the object store, so
//! the application does not need one.
//!
//! Cloud stores need a crypto provider for rustls. Enable the `tls-ring` feature, or
//! [install the provider](rustls::crypto::CryptoProvider::install_default) that your application
//! already uses.
//!
//! To read the source, start with `FORMAT.md`, followed by `write/writer.rs` for archiving and
//! `read/replay.rs` for recovery.

#![warn(missing_debug_implementations)]

mod archive;
#[cfg(feature = "clap")]
pub mod args;
mod attach;
mod branch;
mod bucket;
mod catalog;
mod chain;
mod clock;
mod error;
mod names;
mod read;
mod request;
mod seal;
mod segment;
mod snapshot;
mod summary;
#[cfg(test)]
mod tests;
pub mod time;
mod timeline;
mod url;
mod verify;
mod write;

pub use object_store;

pub use crate::archive::Archive;
pub use crate::clock::WallClock;
pub use crate::error::ArchiveError;
pub use crate::names::TimelineId;
pub use crate::read::{ArchivedEntry, PastState, RecoveryTarget};
pub use crate::seal::Key;
pub use crate::summary::{Contents, Span, TimelineSummary};
pub use crate::timeline::Branch;
pub use crate::write::{Archiver, Settings, Status};
