//! Skips a poison entry, which is an entry that makes the state machine panic.
//!
//! A replica whose state machine panics stops with
//! [`StopReason::Command`](little_raft::error::StopReason::Command). Every other replica that
//! reaches the entry also stops, and restarting does not help. If no fixed binary is available,
//! call [`skip_entry`] for each stopped replica and restart the replica. The cluster then continues
//! without that entry, and keeps all other entries.
//!
//! - A replica agrees to skip an entry only if its last attempt to apply the entry panicked. After
//!   agreeing, it never tries to apply the entry again. An [I/O
//!   error](little_raft::raw::RawStateMachine::apply) does not count as a panic.
//! - The skip takes effect once a majority of the voters that have a state machine agree. Until
//!   then, the replicas that have agreed apply no entries.
//! - The skip then applies to all replicas. A replica that does not have the entry receives a
//!   snapshot instead. A replica that has the entry may stop at it once more, and skips it after
//!   the next restart.
//! - A replica that has already applied the entry successfully stops with
//!   [`StopReason::NotSkipped`](little_raft::error::StopReason::NotSkipped).
//! - Retrying the command in a [session](little_raft::request::Session) fails with
//!   [`Skipped`](little_raft::error::ProposeError::Skipped).
//!
//! A replica cannot report the entry if its process aborts, for example with `panic = "abort"` or
//! after a stack overflow. Create an empty file named `trace-apply` in its data directory and start
//! it. It then records each entry before applying it, and the start after the next abort stops with
//! `StopReason::Command`. Delete the file afterward, because tracing is slow.
//!
//! With a custom storage, skipping requires a [`data_dir`](little_raft::Builder::data_dir).

use std::io;
use std::path::{Path, PathBuf};

use little_raft::error::EntryId;
use little_raft_node::SkipMarkers;
use thiserror::Error;

/// An error returned by [`skip_entry`]. Nothing was changed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SkipError {
    /// The replica's state machine has not failed at this entry.
    #[error(
        "the replica in {} has not stopped at entry {entry}: it has either applied the entry or \
         not reached it; nothing was changed; use the directory and entry from the replica's \
         error message",
        dir.display()
    )]
    NotFailed {
        /// The requested entry.
        entry: EntryId,
        /// The data directory.
        dir: PathBuf,
    },
    /// The directory cannot be read or modified.
    #[error("cannot modify {}: {source}; run this as the user that runs the replica", dir.display())]
    Io {
        /// The data directory.
        dir: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// Records that the replica in `dir` agrees to skip `entry`. This cannot be undone, and a second
/// call has no effect.
///
/// The replica may be stopped, or in a restart loop under a service manager.
///
/// # Errors
///
/// Fails if the replica has not stopped at this entry, or if its directory cannot be modified.
pub fn skip_entry(dir: impl AsRef<Path>, entry: EntryId) -> Result<(), SkipError> {
    let (markers, dir) = (SkipMarkers::new(dir.as_ref()), dir.as_ref().to_path_buf());
    match markers.agree(entry) {
        Ok(true) => Ok(()),
        Ok(false) => Err(SkipError::NotFailed { entry, dir }),
        Err(source) => Err(SkipError::Io { dir, source }),
    }
}
