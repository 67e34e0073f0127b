//! The data of the former program, which had one database. That becomes the default one.

use std::fs;
use std::io;
use std::path::Path;

use serde::Deserialize;

use crate::files::directory::{DATABASES, beside, flush_names};
use crate::files::pages::{self, Page, Stamp};
use crate::files::stored::FileName;
use crate::state::catalog::{Catalog, DEFAULT, Record};
use crate::state::command::{Action, NewPages};
use crate::state::flusher::Flushed;
use crate::state::staged::Progress;

const DATABASE: &str = "database.sqlite";
/// The file that said where a restart begins.
const POSITION: &str = "position";

#[derive(Deserialize)]
enum Command {
    Stage(Progress, Vec<Page>),
    Change(u64, u64, Progress, Vec<Page>),
}

/// Reads a command of the former program.
pub fn action(bytes: &[u8]) -> Option<Action> {
    Some(match postcard::from_bytes(bytes).ok()? {
        Command::Stage(progress, pages) => Action::Stage(progress, pages),
        Command::Change(base, checksum, staged, pages) => Action::Change(NewPages {
            name: DEFAULT.to_owned(),
            id: 0,
            base,
            checksum,
            staged,
            pages,
        }),
    })
}

/// Moves the former program's database to its new place, and writes a catalog for it. A crash at any step lets the next start go on.
///
/// # Errors
/// If the old files are damaged or in use, and those of the disk.
pub fn take_over(directory: &Path) -> io::Result<()> {
    let (old, position_file) = (directory.join(DATABASE), directory.join(POSITION));
    if !old.try_exists()? && !position_file.try_exists()? {
        return Ok(());
    }
    let (position, library, _, staged): (_, _, Stamp, _) =
        postcard::from_bytes(&fs::read(&position_file)?).map_err(io::Error::other)?;
    let name = FileName {
        id: 0,
        generation: 0,
        database: DEFAULT.to_owned(),
    };
    let new = name.path(directory);
    if old.try_exists()? {
        move_database(&old, &new)?;
        flush_names(&directory.join(DATABASES))?;
    }
    // The file may be ahead of the position. The changes between are then refused as conflicts, and the later ones fit.
    let mut catalog = Catalog {
        // The former program had no time limit for staged pages.
        staged_at: u64::MAX,
        ..Catalog::default()
    };
    let record = read_record(&new).map_err(io::Error::other)?;
    catalog.databases.insert(DEFAULT.to_owned(), record);
    let flushed = Flushed {
        position,
        library,
        catalog,
        staged,
    };
    flushed.write(directory)?;
    fs::remove_file(position_file)?;
    flush_names(directory)
}

fn move_database(old: &Path, new: &Path) -> io::Result<()> {
    // The last connection that closes moves the write-ahead log into the file.
    read_record(old).map_err(io::Error::other)?;
    if beside(old, "-wal").try_exists()? {
        let text = format!("another program has {} open", old.display());
        return Err(io::Error::other(text));
    }
    fs::rename(old, new)
}

fn read_record(path: &Path) -> rusqlite::Result<Record> {
    let connection = pages::open(path)?;
    Ok(Record {
        stamp: Stamp::read(&connection)?,
        count: pages::count(&connection)?,
        ..Record::empty(0)
    })
}
