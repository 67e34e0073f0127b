//! Replaces all that the store has by a snapshot. That takes two steps, because only the commit tells the snapshot's place in the log.

use std::io::{self, Read};
use std::mem;

use little_raft::raw::{LibraryState, Position};

use super::Store;
use super::disk::DiskWrite;
use super::point::Point;
use super::record::{Record, Revision};
use super::snapshot::{SnapshotReader, fill};
use super::staging::{NewFile, RECEIVED};
use super::state::State;

/// The most bytes of the name of a received file.
const NAME_BYTES_MAX: u64 = 256;

/// A snapshot that was read, and takes effect with the next commit.
pub(super) enum Restored {
    /// Its records are in an open write to the store's file.
    Written(Box<(DiskWrite, State)>),
    /// Its records went into a file of their own while they arrived (`staging.rs`).
    Staged(Box<NewFile>),
}

impl Store {
    /// Replaces everything: by these records, oldest first, and by `point` with all that belongs to them. It takes effect
    /// with the next commit, like [`restore`](little_raft::raw::RawStateMachine::restore).
    ///
    /// # Errors
    /// If a record can't be read, or the disk refuses.
    pub fn replace(
        &mut self,
        point: Point,
        records: impl Iterator<Item = io::Result<(Revision, Record)>>,
    ) -> io::Result<()> {
        // Only one write can be open.
        self.restored = None;
        let write = self.shared().disk.write()?;
        write.clear()?;
        let state = fill(point, records, |portion| Ok(write.insert(portion)?))?;
        self.restored = Some(Restored::Written((write, state).into()));
        Ok(())
    }

    /// Reads a snapshot, or the name of one that is staged.
    pub(super) fn begin_restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.restored = None;
        let mut head = Vec::new();
        snapshot.take(NAME_BYTES_MAX).read_to_end(&mut head)?;
        if let (true, Some(staging)) = (head.starts_with(RECEIVED.as_bytes()), &self.staging) {
            let file = staging.take(&String::from_utf8_lossy(&head))?;
            self.restored = Some(Restored::Staged(file.into()));
            return Ok(());
        }
        let mut whole = head.chain(snapshot);
        let reader = SnapshotReader::begin(&mut whole)?;
        self.replace(reader.point().clone(), reader)
    }

    /// Readers have the new state with its records, or the old state with the records as they were then.
    pub(super) fn finish_restore(
        &self,
        restored: Restored,
        upto: Position,
        library: &LibraryState,
    ) -> io::Result<()> {
        let disk = &self.shared().disk;
        match restored {
            Restored::Written(written) => {
                let (write, mut state) = *written;
                let exchange = disk.exchange(write, state.place_at(upto, library))?;
                self.switch_to(state, || {
                    drop(exchange);
                    Ok(())
                })
            }
            Restored::Staged(mut file) => {
                let point = file.state.place_at(upto, library);
                file.disk.write()?.commit(point)?;
                // Until this is dropped, the store's thread writes nothing to the old file.
                let _held = disk.write()?;
                self.switch_to(file.state, || Ok(disk.replace(&file.disk, &file.path)?))
            }
        }
    }

    /// Shows readers another state, together with the records that `show_records` gives them.
    fn switch_to(
        &self,
        state: State,
        show_records: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let (revision, first_lease_end) = (state.revision, state.leases.ends.first());
        let mut current = self.shared().write();
        show_records()?;
        let former = mem::replace(&mut *current, state);
        drop(current);
        // That takes long, so readers don't wait for it.
        drop(former);
        self.shared().announce(revision, first_lease_end);
        Ok(())
    }
}
