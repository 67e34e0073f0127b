//! Writes an incoming snapshot directly to a new store file, which later replaces the old one, so
//! that a lagging member writes the data only once.
//!
//! ```text
//!   arriving.redb
//!       | complete and synced
//!       v
//!   received-INDEX-NUMBER.redb
//!       | restored and committed
//!       v
//!   store.redb
//! ```
//!
//! The library persists the `received-…` file name instead of the snapshot data. After a crash, it
//! uses that name to restore the snapshot again.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use littleraft::raw::{LogId, Stager};
use parking_lot::Mutex;

use super::defragment::COPY_FREE_BYTES_MIN;
use super::disk::Disk;
use super::error::StoreError;
use super::snapshot::{SnapshotReader, fill};
use super::state::State;
use crate::data_dir;
use crate::data_dir::remove_if_exists;

/// The name prefix of received files. A real snapshot never starts with these bytes.
pub(super) const RECEIVED: &str = "received";
const ARRIVING: &str = "arriving.redb";

/// The staged snapshots in the store's directory.
pub(super) struct Staging {
    dir: PathBuf,
    received: Mutex<Vec<ReceivedSnapshot>>,
}

/// A complete snapshot in its own file.
struct ReceivedSnapshot {
    name: String,
    /// The index of the last entry in the snapshot.
    index: u64,
    /// The open file and its state. After a restart, this is `None` and the file is loaded on
    /// demand.
    loaded: Option<(Disk, State)>,
}

/// A received file that is about to replace the store file.
pub(super) struct NewFile {
    pub(super) path: PathBuf,
    pub(super) disk: Disk,
    pub(super) state: State,
}

impl Staging {
    /// Finds the received snapshot files in the store's directory and removes any incomplete file.
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be listed.
    pub(super) fn next_to(store: &Path) -> io::Result<Self> {
        let dir = store.with_file_name(".");
        // If removal fails, receiving the next snapshot also fails and reports the error.
        drop(remove_if_exists(&dir.join(ARRIVING)));
        let mut received = Vec::new();
        for file in fs::read_dir(&dir)? {
            if let Ok(name) = file?.file_name().into_string()
                && let Some(index) = index_in(&name)
            {
                received.push(ReceivedSnapshot { name, index, loaded: None });
            }
        }
        let received = Mutex::new(received);
        Ok(Self { dir, received })
    }

    /// Takes the received file named `name`.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::NotFound`] if the file is missing or corrupt, or any other I/O error.
    pub(super) fn take(&self, name: &str) -> io::Result<NewFile> {
        let path = self.dir.join(name);
        let missing = |reason| io::Error::new(ErrorKind::NotFound, reason);
        let found = self.received.lock().extract_if(.., |file| file.name == name).next();
        let found = found.ok_or_else(|| missing(format!("{} is missing", path.display())))?;
        match found.loaded.map_or_else(|| load(&path), Ok) {
            Ok((disk, state)) => Ok(NewFile { path, disk, state }),
            Err(corruption @ StoreError::Corrupt { .. }) => {
                remove_if_exists(&path)?;
                Err(missing(corruption.to_string()))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Removes the received files that contain no entries after `index`.
    pub(super) fn remove_up_to(&self, index: u64) {
        self.remove_if(|file| file.index <= index);
    }

    fn remove_if(&self, is_obsolete: impl Fn(&ReceivedSnapshot) -> bool) {
        for old in self.received.lock().extract_if(.., |file| is_obsolete(file)) {
            // On failure, removal is retried after the next start.
            drop(remove_if_exists(&self.dir.join(old.name)));
        }
    }
}

impl Stager for Staging {
    fn stage(&self, position: LogId, snapshot: &mut dyn Read) -> io::Result<Vec<u8>> {
        // Remove the files that were received before the last restart. If one of those files was
        // needed, it was installed during startup, so the remaining files only waste space.
        self.remove_if(|file| file.loaded.is_none());
        let arriving = self.dir.join(ARRIVING);
        remove_if_exists(&arriving)?;
        let loaded =
            write(&arriving, snapshot).inspect_err(|_| drop(remove_if_exists(&arriving)))?;
        // The name must be unique, because the same snapshot may arrive again while this file is
        // being installed.
        let number = getrandom::u64().map_err(io::Error::other)?;
        let name = format!("{RECEIVED}-{}-{number:x}.redb", position.index);
        data_dir::rename(&arriving, &self.dir.join(&name))?;
        self.received.lock().push(ReceivedSnapshot {
            name: name.clone(),
            index: position.index,
            loaded: Some(loaded),
        });
        Ok(name.into())
    }
}

/// Durably writes a snapshot to a new file.
fn write(path: &Path, snapshot: &mut dyn Read) -> io::Result<(Disk, State)> {
    let reader = SnapshotReader::new(snapshot)?;
    let checkpoint = reader.checkpoint().clone();
    let disk = Disk::open(path)?;
    let state = fill(checkpoint.clone(), reader, |chunk| {
        if !disk.space().has_unreserved(COPY_FREE_BYTES_MIN) {
            return Err(ErrorKind::StorageFull.into());
        }
        let write = disk.write()?;
        write.insert(chunk)?;
        Ok(write.finish_without_sync()?)
    })?;
    disk.write()?.commit(&checkpoint)?;
    Ok((disk, state))
}

fn load(path: &Path) -> Result<(Disk, State), StoreError> {
    let disk = Disk::open(path)?;
    let state = State::load(&disk)?;
    Ok((disk, state))
}

/// Returns the index in the name of a received file.
fn index_in(name: &str) -> Option<u64> {
    let numbers = name.strip_prefix(RECEIVED)?.strip_suffix(".redb")?;
    numbers.split('-').nth(1)?.parse().ok()
}
