//! The snapshot files of a data directory, of which the two newest are kept.

use std::io::{self, BufWriter, Write};

use littleraft_core::{LogId, Restored, SnapshotMeta};
use littleraft_wal::{
    Corruption, Error as WalError, SnapshotReader, SnapshotStore, SnapshotWriter,
};

use crate::error::StorageError;
use crate::state_machine::raw::Snapshot;

const BUFFER_BYTES: usize = 256 << 10;

/// A handle to the snapshot files, which any task may use.
#[derive(Clone)]
pub struct SnapshotFiles {
    store: SnapshotStore,
    /// The corruption in the newest snapshot, if no intact one covers the compacted entries.
    corruption: Option<Corruption>,
    /// The newer snapshots that were corrupt or unreadable at startup.
    pub(super) skipped: Vec<LogId>,
}
littleraft_core::impl_debug!(SnapshotFiles);

impl SnapshotFiles {
    /// Returns the files, and the newest intact snapshot.
    pub(super) fn recover(
        store: SnapshotStore,
        log: &Restored,
    ) -> Result<(Self, Option<SnapshotMeta>), WalError> {
        // A durable state machine may need no snapshot, so `reconcile` checks the coverage.
        let found = store.newest(LogId::default())?;
        for corruption in &found.corrupt {
            tracing::error!(%corruption, "skipping corrupt snapshot");
        }
        let newest = found.snapshot.map(|snapshot| snapshot.base().clone());
        let newest_index = newest.as_ref().map_or(0, |base| base.position.index);
        let mut skipped = store.list()?;
        skipped.retain(|position| position.index > newest_index);
        let is_covered = newest_index >= log.base.position.index;
        if let Some(error) = found.unreadable {
            // The snapshot may be intact, so the log must contain all of its entries.
            if !is_covered || skipped.iter().any(|position| position.index > log.last) {
                return Err(error);
            }
            tracing::error!(%error, "skipping unreadable snapshot");
        }
        let corruption = found.corrupt.into_iter().next().filter(|_| !is_covered);
        Ok((Self { store, corruption, skipped }, newest))
    }

    /// Deletes the skipped snapshots, so that they do not count toward the two retained ones.
    pub(super) fn remove_skipped(&mut self) -> Result<(), StorageError> {
        let mut skipped = self.skipped.drain(..);
        skipped.try_for_each(|position| self.store.remove(position)).map_err(snapshot_failed)
    }

    /// Writes a view, and atomically makes it durable and visible.
    ///
    /// # Errors
    ///
    /// Fails if the disk or the view fails, in which case the partial file is deleted.
    pub fn save(&self, base: &SnapshotMeta, view: &mut dyn Snapshot) -> Result<(), StorageError> {
        let mut file = self.store.begin(base).map_err(snapshot_failed)?;
        let mut buffer = BufWriter::with_capacity(BUFFER_BYTES, FileWriter(&mut file));
        let written = view.write_to(&mut buffer).and_then(|()| buffer.flush());
        drop(buffer);
        written
            .map_err(|error| StorageError::fatal(format!("cannot write a snapshot: {error}")))?;
        file.finish().map(drop).map_err(snapshot_failed)
    }

    /// Starts or resumes the file of an incoming snapshot.
    pub(crate) fn receive(&self, base: &SnapshotMeta, name: &str) -> io::Result<SnapshotWriter> {
        self.store.receive(base, name).map_err(io::Error::other)
    }

    /// Opens a snapshot. If it is corrupt, a read fails by the time its end is reached.
    pub(crate) fn open(&self, position: LogId) -> Result<SnapshotReader, StorageError> {
        self.store.at(position).map_err(|error| match (error, self.corruption.clone()) {
            // The snapshot was deleted in favor of newer ones, which are corrupt.
            (WalError::MissingSnapshot { log_base, .. }, Some(corruption)) => {
                snapshot_failed(WalError::CorruptSnapshot { corruption, log_base })
            }
            (error, _) => snapshot_failed(error),
        })
    }

    pub(crate) fn verify(&self, position: LogId) -> Result<(), StorageError> {
        match io::copy(&mut self.open(position)?, &mut io::sink()) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(StorageError::Corrupt(error.to_string().into()))
            }
            copied => Ok(copied.map(drop)?),
        }
    }

    /// Returns the size of a snapshot in bytes, or zero if it cannot be opened.
    pub(crate) fn size(&self, position: LogId) -> usize {
        let length = self.open(position).map_or(0, |file| file.length());
        length.try_into().unwrap_or(usize::MAX)
    }

    pub(crate) fn remove_up_to(&self, index: u64) -> Result<(), StorageError> {
        for position in self.store.list().map_err(snapshot_failed)? {
            if position.index <= index {
                self.store.remove(position).map_err(snapshot_failed)?;
            }
        }
        Ok(())
    }
}

struct FileWriter<'a>(&'a mut SnapshotWriter);

impl Write for FileWriter<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.write(data).map_err(io::Error::other)?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn snapshot_failed(error: WalError) -> StorageError {
    match error {
        WalError::DiskFull { .. } => StorageError::no_space(error),
        WalError::CorruptSnapshot { .. } => StorageError::Corrupt(error.to_string().into()),
        other => StorageError::fatal(other),
    }
}
