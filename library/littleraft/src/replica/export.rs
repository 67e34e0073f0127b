//! Exports snapshots and log entries, from which the archive can reconstruct the state at any later
//! index.

use std::io;

use littleraft_core::{Entry, LogId};

use super::Replica;
use crate::apply::{Applier, ApplyWork};
use crate::error::ReadError;
use crate::pending::Pending;
use crate::replicated::stream::FullSnapshot;
use crate::state_machine::raw::{RawStateMachine, Snapshot};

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
        self.export(|applier| {
            let full = applier.state.snapshot();
            let full = full
                .map_err(|error| ReadError::Failed(format!("cannot take a snapshot: {error}")))?;
            let position = applier.state.position();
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
        self.export(move |applier| applier.export_entries(first, max_bytes))
    }

    fn export<T: Send + 'static>(
        &self,
        export: impl FnOnce(&Applier<M>) -> Result<T, ReadError> + Send + 'static,
    ) -> Pending<T, ReadError> {
        self.handle.requests.local(|responder| {
            ApplyWork::call(Some(responder.ticket()), |applier| {
                responder.send(export(applier))
            })
        })
    }
}
