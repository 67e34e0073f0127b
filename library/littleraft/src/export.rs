//! Exports snapshots and log entries, from which the archive can reconstruct the state at any later
//! index.

use std::io;

use littleraft_core::{Entry, LogId};
use littleraft_engine::error::{ReadError, StorageError};
use littleraft_engine::pending::Pending;
use littleraft_engine::raw::{RawStateMachine, Snapshot};
use littleraft_engine::{Corruption, EngineInput, FullSnapshot};

use crate::replica::Replica;

/// A snapshot of a state machine, together with the library's own state.
#[derive(Debug)]
pub struct ExportedSnapshot<V> {
    /// The last entry that the snapshot covers.
    pub position: LogId,
    full: FullSnapshot<V>,
}

impl<V: Snapshot> Snapshot for ExportedSnapshot<V> {
    fn write_to(&mut self, out: &mut dyn io::Write) -> io::Result<()> {
        self.full.write_to(out)
    }
}

impl<M: RawStateMachine> Replica<M> {
    /// Returns a snapshot of the applied state, for the crate `littleraft-archive`.
    ///
    /// Its output starts with the library's own state, so [`RawStateMachine::restore`] cannot read
    /// it. To take a backup, use [`read`](Self::read).
    ///
    /// # Errors
    /// Returns an error if the state machine fails or the replica has stopped.
    pub fn export_snapshot(&self) -> Pending<ExportedSnapshot<M::Snapshot>, ReadError> {
        self.runtime().export(|applier| {
            let full = applier.snapshot();
            let full = full
                .map_err(|error| ReadError::Failed(format!("cannot take a snapshot: {error}")))?;
            let position = applier.applied();
            Ok(ExportedSnapshot { position, full })
        })
    }

    /// Returns about `max_bytes` bytes of applied entries, starting at index `first`. The result
    /// may be empty.
    ///
    /// # Errors
    /// Returns an error if the first entry has been compacted, the log cannot be read, or the
    /// replica has stopped.
    pub fn export_entries(&self, first: u64, max_bytes: usize) -> Pending<Vec<Entry>, ReadError> {
        let runtime = self.runtime().clone();
        self.runtime().export(move |applier| {
            // Beyond the durable index, the storage may still hold entries that have been replaced.
            let entries = applier.applied_entries(first, runtime.status.get().durable, max_bytes);
            if let Some(corruption) = entries.as_ref().err().and_then(Corruption::of_log) {
                runtime.push(EngineInput::Unreadable(corruption));
            }
            entries.map_err(|error| match error {
                StorageError::Compacted(_) => ReadError::Compacted { index: first },
                error => ReadError::Failed(format!("cannot read the log: {error}")),
            })
        })
    }
}
