//! A log's side of the journal.

use std::sync::Arc;

use littleraft_core::{Entry, Write};

use super::Journal;
use super::copies::BatchCopy;
use crate::error::Error;
use crate::manifest::Mark;
use crate::wal::{Appended, Wal};
use crate::zeros::LARGE_BATCH_BYTES;

impl Wal {
    /// Marks the directory, so that [`append_shared`](Self::append_shared) can use `journal`. Until
    /// the log [leaves](Self::leave_journal), it can only be opened again as a
    /// [`MarkedLog`](crate::MarkedLog).
    ///
    /// # Errors
    ///
    /// See [`Wal::checkpoint`].
    ///
    /// # Panics
    ///
    /// Panics if the log is in a journal.
    pub fn join_journal(&mut self, journal: Arc<Journal>) -> Result<(), Error> {
        assert!(!self.is_in_journal(), "log should have left its journal");
        let mark = journal.register(self.shared.clone());
        // The mark must be durable before the first copy.
        self.set_mark(Some(mark)).inspect_err(|_| journal.forget(mark.log))?;
        self.journal = Some((journal, mark));
        Ok(())
    }

    /// Returns whether the log has joined a journal, and has not left it.
    pub fn is_in_journal(&self) -> bool {
        self.journal.is_some()
    }

    /// Makes the directory complete without its journal, if it has one.
    ///
    /// # Errors
    ///
    /// See [`Wal::checkpoint`]. The directory may then keep its mark.
    pub fn leave_journal(&mut self) -> Result<(), Error> {
        let Some((journal, mark)) = self.journal.take() else { return Ok(()) };
        self.shared.sync_unwritten()?;
        journal.forget(mark.log);
        self.checkpoint()?;
        self.set_mark(None)
    }

    fn set_mark(&self, mark: Option<Mark>) -> Result<(), Error> {
        let mut maintenance = self.shared.maintenance.lock();
        self.shared.check_open()?;
        let listed = maintenance.manifest.listed();
        maintenance.manifest.change_mark(listed, mark).map_err(|error| self.shared.fail(error))
    }

    /// Like [`append`](Self::append), but lets the journal make the writes durable if possible.
    /// Otherwise, it awaits `before_blocking`, and syncs the segment.
    ///
    /// If the future is cancelled, the log must be dropped.
    ///
    /// # Errors
    ///
    /// See [`Wal::append`]. A failure of the journal is not an error.
    pub async fn append_shared(
        &mut self,
        writes: &[&Write],
        before_blocking: impl Future<Output = ()>,
    ) -> Result<Appended, Error> {
        let may_share = self.is_in_journal() && is_small(writes);
        let staged = if may_share { self.stage(writes)? } else { None };
        let (Some((at, runs)), Some((journal, mark))) = (staged, &self.journal) else {
            before_blocking.await;
            return self.append(writes);
        };
        // In this order, a trim that drops the copy has synced the batch.
        self.shared.unwritten.push(&self.active, at.offset, &self.buffer);
        if !journal.store(BatchCopy { log: mark.log, at, bytes: &self.buffer }).await {
            before_blocking.await;
            self.shared.sync_unwritten()?;
        }
        self.commit(writes, runs, at.offset);
        Ok(self.shared.appended())
    }
}

fn is_small(writes: &[&Write]) -> bool {
    let entries = writes.iter().flat_map(|write| write.entries.iter());
    !writes.is_empty() && entries.map(Entry::bytes).sum::<usize>() < LARGE_BATCH_BYTES
}
