//! A group's past, outside of the group. A snapshot and the entries after it are all that is needed to compute any later state.
//!
//! [`Replica::export_snapshot`] and [`Replica::export_entries`] give both, and [`Replay`] applies them to another state machine. The crate
//! `littleraft-archive` keeps them in an object store.
//!
//! ```
//! # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let replica = leader()?;
//! use little_raft::Snapshot;
//! use little_raft::export::Replay;
//!
//! let (mut snapshot, mut bytes) = (replica.export_snapshot().wait()?, Vec::new());
//! snapshot.write_to(&mut bytes)?;
//! replica.propose("+++").wait()?;
//!
//! let mut replay = Replay::begin(Counter::default(), snapshot.position, std::io::Cursor::new(bytes))?;
//! while replay.machine().0 < 3 {
//!     let next = replay.position().index + 1;
//!     for entry in replica.export_entries(next, 1 << 20).wait()? {
//!         replay.apply(&entry)?;
//!     }
//! }
//! # Ok(())
//! # }
//! ```

mod replay;

use std::io;

use little_raft_core::{Entry, Position};

pub use self::replay::Replay;
use crate::engine::{Applier, FullSnapshot};
use crate::error::StorageError;
use crate::pending::{Abandoned, Answer, Pending};
use crate::replica::Replica;
use crate::state_machine::{Snapshot, StateMachine};

/// A view of a state machine, together with the library's own state.
#[derive(Debug)]
pub struct ExportedSnapshot<V> {
    /// The last entry that it covers.
    pub position: Position,
    full: FullSnapshot<V>,
}

impl<V: Snapshot> Snapshot for ExportedSnapshot<V> {
    fn write_to(&mut self, out: &mut dyn io::Write) -> io::Result<()> {
        self.full.write_to(out)
    }
}

/// The reason why nothing was exported.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// The log no longer has the entry, or the group has skipped a later one.
    #[error("the log no longer has entry {0}; go on from a snapshot")]
    Compacted(u64),
    /// The log can't be read.
    #[error("the log can't be read: {0}")]
    Log(StorageError),
    /// The state machine gives no snapshot.
    #[error("the state machine gives no snapshot: {0}")]
    Machine(io::Error),
    /// The replica has stopped, or too many reads wait for its state machine.
    #[error("the replica has stopped, or its state machine is too busy")]
    Unavailable,
}

impl Abandoned for ExportError {
    fn abandoned() -> Self {
        Self::Unavailable
    }
}

impl<M: StateMachine> Replica<M> {
    /// Returns a view of all that is applied here. Write it out on a thread of your own.
    ///
    /// # Errors
    /// Those of [`StateMachine::snapshot`], and if the replica has stopped.
    pub fn export_snapshot(&self) -> Pending<ExportedSnapshot<M::Snapshot>, ExportError> {
        self.export(|applier| {
            let full = applier.snapshot().map_err(ExportError::Machine)?;
            let position = applier.applied();
            Ok(ExportedSnapshot { position, full })
        })
    }

    /// Returns entries from the index `first` on that are applied and durable here. They have about `bytes_max` bytes at most. The list
    /// is empty if there are none yet. They are read between two batches of commands, so ask for a few MiB at most.
    ///
    /// The log is not kept for this. [`Builder::snapshot_bytes`](crate::Builder::snapshot_bytes) says how long it is.
    ///
    /// # Errors
    /// If the log no longer has the first entry or can't be read, and if the replica has stopped.
    pub fn export_entries(&self, first: u64, bytes_max: usize) -> Pending<Vec<Entry>, ExportError> {
        // The storage may still have other entries at indexes that are not durable.
        let durable = self.status().durable;
        self.export(
            move |applier| match applier.applied_entries(first, durable, bytes_max) {
                Err(StorageError::Compacted(_)) => Err(ExportError::Compacted(first)),
                entries => entries.map_err(ExportError::Log),
            },
        )
    }

    fn export<T: Send + 'static>(
        &self,
        export: impl FnOnce(&Applier<M>) -> Result<T, ExportError> + Send + 'static,
    ) -> Pending<T, ExportError> {
        let (answer, pending) = Answer::new();
        let export = move |applier: &Applier<M>| answer.send(export(applier));
        self.runtime().export(Box::new(export));
        pending
    }
}
