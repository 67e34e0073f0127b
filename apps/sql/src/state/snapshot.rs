//! Incremental snapshots, which contain the catalog and the databases that are missing or outdated
//! on the recipient.
//!
//! Each database is read only when it is sent, so it may be newer than the catalog. The recipient
//! can still use each file as soon as the file arrives, because it skips the changes that a file
//! already contains, just as it does after a restart. If a database is forked while the snapshot is
//! being sent, a [`Reservation`] ensures that the snapshot contains the database as it was at the
//! fork.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::Arc;

use littleraft::raw::{LogId, Stager};
use serde::{Deserialize, Serialize};

use crate::files::database::{Database, Reservation};
use crate::files::databases::Databases;
use crate::files::new_file::NewFile;
use crate::files::pages::PagesError;
use crate::files::platform::sync_databases;
use crate::state::catalog::{Catalog, Record, is_name};
use crate::state::staged::{Progress, StagedPages};

/// Maps the ID of each intact database on a replica to the log index up to which that database
/// contains all changes.
pub type Inventory = HashMap<u64, u64>;

/// The tags that describe how a database is transferred. One tag is written for each database in
/// the catalog.
const OMITTED: u8 = 0;
const INCLUDED: u8 = 1;
/// The sender's copy of this database is corrupt. The recipient fetches the database from another
/// replica, so that one corrupt database does not block all snapshots.
const CORRUPT: u8 = 2;

/// The header of a snapshot. Once the database files have been installed, the header alone
/// represents the whole snapshot.
#[derive(Serialize, Deserialize)]
pub struct SnapshotHeader {
    /// The databases.
    pub catalog: Catalog,
    /// The staged pages, which follow the header.
    pub staged: Progress,
}

impl SnapshotHeader {
    /// Reads a length-prefixed header.
    ///
    /// # Errors
    /// Returns an error if reading fails, or the header is invalid.
    pub fn read(from: &mut dyn Read) -> io::Result<Self> {
        let mut length = [0; 8];
        let mut bytes = Vec::new();
        from.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length);
        from.take(length).read_to_end(&mut bytes)?;
        let header: Self = postcard::from_bytes(&bytes).map_err(io::Error::other)?;
        if header.catalog.databases.keys().all(|name| is_name(name)) {
            Ok(header)
        } else {
            Err(io::Error::other("invalid database name in snapshot"))
        }
    }

    fn to_bytes(&self) -> Vec<u8> {
        let bytes = postcard::to_stdvec(self).expect("header should serialize");
        [&(bytes.len() as u64).to_le_bytes()[..], &bytes].concat()
    }
}

/// A snapshot that is about to be sent.
pub struct Snapshot {
    /// The header.
    pub header: SnapshotHeader,
    /// The staged pages.
    pub staged: StagedPages,
    /// The databases in catalog order. Their files are kept even if the databases are deleted while
    /// the snapshot is being sent.
    pub databases: Vec<Reservation>,
    /// Queries the recipient's inventory.
    pub inventory: Box<dyn Fn() -> Inventory + Send>,
}

impl littleraft::raw::Snapshot for Snapshot {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let inventory = (self.inventory)();
        out.write_all(&self.header.to_bytes())?;
        self.staged.write_to(out)?;
        let records = self.header.catalog.databases.values();
        if records.len() != self.databases.len() {
            return Err(io::Error::other("the snapshot has already been written"));
        }
        for (record, database) in records.zip(self.databases.drain(..)) {
            if is_sufficient(inventory.get(&record.id).copied(), record) {
                out.write_all(&[OMITTED])?;
                continue;
            }
            match database.into_view() {
                Err(PagesError::Corrupt(_)) => out.write_all(&[CORRUPT])?,
                view => {
                    out.write_all(&[INCLUDED])?;
                    view.map_err(io::Error::other)?.write_to(out)?;
                }
            }
        }
        Ok(())
    }
}

/// An empty database needs no file.
fn is_sufficient(index: Option<u64>, record: &Record) -> bool {
    index.unwrap_or(0) >= record.stamp.index
}

/// Returns this replica's inventory.
pub fn inventory(databases: &Databases) -> Inventory {
    let entry = |database: &Arc<Database>| Some((database.id, database.index()?));
    databases.all().iter().filter_map(entry).collect()
}

/// Installs the files of a snapshot while it is being received.
pub struct Receiver(pub Arc<Databases>);

impl Stager for Receiver {
    fn stage(&self, _: LogId, snapshot: &mut dyn Read) -> io::Result<Vec<u8>> {
        let directory = self.0.directory();
        let dir = File::open(directory)?;
        let header = SnapshotHeader::read(snapshot)?;
        StagedPages::receive(directory, header.staged, snapshot)?;
        for (name, record) in &header.catalog.databases {
            self.receive(&self.0.get_or_add(record.id, name), record, snapshot)?;
        }
        // Also sync the local files that the snapshot omitted, because their changes can no longer
        // be replayed from the log once the snapshot is installed.
        sync_databases(&self.0, &dir)?;
        Ok(header.to_bytes())
    }
}

impl Receiver {
    fn receive(&self, database: &Database, record: &Record, from: &mut dyn Read) -> io::Result<()> {
        let mut kind = [0];
        from.read_exact(&mut kind)?;
        match kind[0] {
            OMITTED => {}
            INCLUDED => {
                let new = NewFile::receive(self.0.directory(), from)?;
                database.install(new).map_err(io::Error::other)?;
            }
            CORRUPT => return Ok(()),
            _ => return Err(io::Error::other("snapshot is corrupt")),
        }
        // This replica may have lost files since it reported its inventory.
        if is_sufficient(database.index(), record) {
            Ok(())
        } else {
            Err(io::Error::other(format!(
                "database {} is missing from the snapshot",
                database.name
            )))
        }
    }
}
