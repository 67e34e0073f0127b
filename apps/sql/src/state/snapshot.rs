//! A snapshot is the catalog, and the databases that its recipient lacks or has in an older state.
//!
//! Each database is read when its turn comes, so it may be ahead of the catalog. The recipient then leaves out the changes that the file has
//! already, as after a restart. For the same reason, it can use each file as soon as that has arrived.
//! A [`Reservation`] keeps the source of a later fork from getting ahead of that fork.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::Arc;

use little_raft::raw::{Position, Stager};
use serde::{Deserialize, Serialize};

use crate::files::database::{Database, Reservation};
use crate::files::databases::Databases;
use crate::files::directory::flush_file_system;
use crate::files::new_file::NewFile;
use crate::files::pages::PagesError;
use crate::state::catalog::{Catalog, Record, is_name};
use crate::state::staged::{Progress, Staged};

/// For the id of each sound database of a replica, the index up to which it has all changes.
pub type Inventory = HashMap<u64, u64>;

/// One of these bytes follows for each database of the catalog.
const LEFT_OUT: u8 = 0;
const FOLLOWS: u8 = 1;
/// The recipient fetches such a database from another replica. One damaged database must not stop all snapshots.
const DAMAGED: u8 = 2;

/// The beginning of a snapshot. It also stands for the snapshot once the files have arrived.
#[derive(Serialize, Deserialize)]
pub struct Head {
    /// The databases.
    pub catalog: Catalog,
    /// The staged pages, which follow the head.
    pub staged: Progress,
}

impl Head {
    /// Reads it, behind its length.
    ///
    /// # Errors
    /// Those of the source, and if this is no head.
    pub fn read(from: &mut dyn Read) -> io::Result<Self> {
        let (mut length, mut bytes) = ([0; 8], Vec::new());
        from.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length);
        from.take(length).read_to_end(&mut bytes)?;
        let head: Self = postcard::from_bytes(&bytes).map_err(io::Error::other)?;
        match head.catalog.databases.keys().all(|name| is_name(name)) {
            true => Ok(head),
            false => Err(io::Error::other("a database has an invalid name")),
        }
    }

    fn to_bytes(&self) -> Vec<u8> {
        let bytes = postcard::to_stdvec(self).expect("every head can be written");
        [&(bytes.len() as u64).to_le_bytes()[..], &bytes].concat()
    }
}

/// A snapshot that is about to be sent.
pub struct Snapshot {
    /// Its beginning.
    pub head: Head,
    /// The staged pages.
    pub staged: Staged,
    /// The databases, in the catalog's order. They keep their files, also if they are deleted meanwhile.
    pub databases: Vec<Reservation>,
    /// Asks the recipient what it has.
    pub inventory: Box<dyn Fn() -> Inventory + Send>,
}

impl little_raft::raw::Snapshot for Snapshot {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let inventory = (self.inventory)();
        out.write_all(&self.head.to_bytes())?;
        self.staged.write_to(out)?;
        let records = self.head.catalog.databases.values();
        if records.len() != self.databases.len() {
            return Err(io::Error::other("the snapshot has already been written"));
        }
        for (record, database) in records.zip(self.databases.drain(..)) {
            if is_enough(inventory.get(&record.id).copied(), record) {
                out.write_all(&[LEFT_OUT])?;
                continue;
            }
            match database.into_view() {
                Err(PagesError::Damaged(_)) => out.write_all(&[DAMAGED])?,
                view => {
                    out.write_all(&[FOLLOWS])?;
                    view.map_err(io::Error::other)?.write_to(out)?;
                }
            }
        }
        Ok(())
    }
}

/// An empty database needs no file.
fn is_enough(index: Option<u64>, record: &Record) -> bool {
    index.unwrap_or(0) >= record.stamp.index
}

/// Returns what this replica has.
pub fn inventory(databases: &Databases) -> Inventory {
    let entry = |database: &Arc<Database>| Some((database.id, database.index()?));
    databases.all().iter().filter_map(entry).collect()
}

/// Takes a snapshot while it arrives.
pub struct Receiver(pub Arc<Databases>);

impl Stager for Receiver {
    fn stage(&self, _: Position, snapshot: &mut dyn Read) -> io::Result<Vec<u8>> {
        let directory = self.0.directory();
        let folder = File::open(directory)?;
        let head = Head::read(snapshot)?;
        Staged::receive(directory, head.staged, snapshot)?;
        for (name, record) in &head.catalog.databases {
            self.receive(&self.0.get_or_add(record.id, name), record, snapshot)?;
        }
        // The log will no longer have the changes of the files that were left out.
        flush_file_system(&folder)?;
        Ok(head.to_bytes())
    }
}

impl Receiver {
    fn receive(&self, database: &Database, record: &Record, from: &mut dyn Read) -> io::Result<()> {
        let mut kind = [0];
        from.read_exact(&mut kind)?;
        match kind[0] {
            LEFT_OUT => {}
            FOLLOWS => {
                let new = NewFile::receive(self.0.directory(), from)?;
                database.install(new).map_err(io::Error::other)?;
            }
            DAMAGED => return Ok(()),
            _ => return Err(io::Error::other("the snapshot is damaged")),
        }
        // This replica may have lost its files since it was asked.
        match is_enough(database.index(), record) {
            true => Ok(()),
            false => Err(io::Error::other(format!("{} is missing", database.name))),
        }
    }
}
