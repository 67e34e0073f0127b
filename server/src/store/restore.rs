//! Replaces the store's contents with a snapshot. This takes two steps, because the snapshot's log
//! position is known only at the next commit.

use std::io::{self, Read};
use std::mem;

use littleraft::raw::{LibraryState, LogId};

use super::Store;
use super::checkpoint::Checkpoint;
use super::disk::DiskWrite;
use super::record::{Record, Revision};
use super::snapshot::{SnapshotReader, fill};
use super::staging::{NewFile, RECEIVED};
use super::state::State;

/// The maximum length of a staged file's name, in bytes.
const NAME_BYTES_MAX: u64 = 256;

/// A restored snapshot that takes effect at the next commit.
pub(super) enum PendingRestore {
    /// The records are in an uncommitted write to the store file.
    Written(Box<(DiskWrite, State)>),
    /// The records were written to a separate file as they arrived (`staging.rs`).
    Staged(Box<NewFile>),
}

impl Store {
    /// Replaces the store's contents with `records`, which must be ordered oldest first, and the
    /// metadata in `checkpoint`. Like [`restore`](littleraft::raw::RawStateMachine::restore), it
    /// takes effect at the next commit.
    ///
    /// # Errors
    ///
    /// Returns an error if a record cannot be read or the file cannot be written.
    pub fn replace(
        &mut self,
        checkpoint: Checkpoint,
        records: impl Iterator<Item = io::Result<(Revision, Record)>>,
    ) -> io::Result<()> {
        // Only one write transaction can be open at a time.
        self.pending_restore = None;
        let write = self.shared().disk.write()?;
        write.clear()?;
        let state = fill(checkpoint, records, |chunk| Ok(write.insert(chunk)?))?;
        self.pending_restore = Some(PendingRestore::Written((write, state).into()));
        Ok(())
    }

    /// Reads a snapshot. For a staged snapshot, the stream contains only the name of the staged
    /// file.
    pub(super) fn begin_restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.pending_restore = None;
        let mut head = Vec::new();
        snapshot.take(NAME_BYTES_MAX).read_to_end(&mut head)?;
        if head.starts_with(RECEIVED.as_bytes())
            && let Some(staging) = &self.staging
        {
            let file = staging.take(&String::from_utf8_lossy(&head))?;
            self.pending_restore = Some(PendingRestore::Staged(file.into()));
            return Ok(());
        }
        let mut stream = head.chain(snapshot);
        let reader = SnapshotReader::new(&mut stream)?;
        self.replace(reader.checkpoint().clone(), reader)
    }

    /// Commits a restored snapshot. Readers see either the old state with the old records, or the
    /// new state with the new records.
    pub(super) fn finish_restore(
        &self,
        restore: PendingRestore,
        up_to: LogId,
        library: &LibraryState,
    ) -> io::Result<()> {
        let disk = &self.shared().disk;
        match restore {
            PendingRestore::Written(written) => {
                let (write, mut state) = *written;
                let guard = disk.begin_replace(write, state.place_at(up_to, library))?;
                self.switch_to(state, || {
                    drop(guard);
                    Ok(())
                })
            }
            PendingRestore::Staged(mut file) => {
                let checkpoint = file.state.place_at(up_to, library);
                file.disk.write()?.commit(checkpoint)?;
                // Block the maintenance thread from writing to the old file.
                let _write_lock = disk.write()?;
                self.switch_to(file.state, || Ok(disk.replace(&file.disk, &file.path)?))
            }
        }
    }

    /// Atomically switches readers to a new state. `publish_records` makes the matching records
    /// visible.
    fn switch_to(
        &self,
        state: State,
        publish_records: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let revision = state.revision;
        let first_lease_deadline = state.leases.deadlines.first();
        let mut current = self.shared().write();
        publish_records()?;
        let previous = mem::replace(&mut *current, state);
        self.shared().notify_auth(&current);
        drop(current);
        // Dropping the old state is slow, so do it outside the lock.
        drop(previous);
        self.shared().notify_commit(revision, first_lease_deadline);
        Ok(())
    }
}
