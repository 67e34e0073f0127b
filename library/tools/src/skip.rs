//! Skips an entry at which the state machines panic.
//!
//! A replica whose state machine panics at a command stops, with [`StopReason::Command`](little_raft::error::StopReason::Command). So do
//! all others that come to this command, at each start again. If no corrected program is at hand, an operator calls [`skip_entry`]
//! for each replica that has stopped, and starts them. The group then goes on without that entry, and keeps all others.
//!
//! - A replica agrees to a skip only if its last attempt at the entry has panicked. It never tries that entry again.
//!   An [I/O error](little_raft::raw::RawStateMachine::apply) does not count.
//! - The skip holds once a majority of the voters with a state machine has agreed. Until then they apply nothing.
//! - It then holds for all replicas. One that lacks the entry gets a snapshot in its place. One that has the entry may stop at it once
//!   more, and skips it at its next start.
//! - A replica that has applied the entry all the same stops, with
//!   [`StopReason::NotSkipped`](little_raft::error::StopReason::NotSkipped).
//! - A retry of the command in a [session](little_raft::request::Session) fails with
//!   [`Skipped`](little_raft::error::ProposeError::Skipped).
//!
//! With a storage of your own, this needs a [`data_dir`](little_raft::Builder::data_dir).

use std::io;
use std::path::{Path, PathBuf};

use little_raft::error::EntryId;
use little_raft::internals::{Note, Notes};
use thiserror::Error;

/// Why a replica has not agreed to a skip. Nothing was changed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SkipError {
    /// The replica's state machine has not failed at this entry.
    #[error(
        "the replica in {} has not stopped at entry {entry}: it has applied it, or has not come to it; nothing was changed. \
         Name the directory and the entry as the message does with which the replica has stopped",
        dir.display()
    )]
    NotFailed {
        /// The entry that was named.
        entry: EntryId,
        /// The data directory.
        dir: PathBuf,
    },
    /// The directory can't be used.
    #[error("can't change {}: {source}; run this as the user of the replica", dir.display())]
    Io {
        /// The data directory.
        dir: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

/// Lets the replica with the data directory `dir` agree to skip `entry`. That can't be taken back. A second call changes nothing.
///
/// The replica may be stopped, or be started again and again by a service manager.
///
/// # Errors
/// If the replica has not stopped at this entry, or its directory can't be changed.
pub fn skip_entry(dir: impl AsRef<Path>, entry: EntryId) -> Result<(), SkipError> {
    let (notes, dir) = (Notes::new(dir.as_ref()), dir.as_ref().to_path_buf());
    let agreed = notes.change(entry, Note::Failed, Note::Agreed);
    match agreed.and_then(|_| notes.of(entry)) {
        Ok(Some(Note::Agreed | Note::Skipped)) => Ok(()),
        Ok(_) => Err(SkipError::NotFailed { entry, dir }),
        Err(source) => Err(SkipError::Io { dir, source }),
    }
}
