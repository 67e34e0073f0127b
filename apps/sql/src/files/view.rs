//! The database as it is at one moment, while others go on writing.

use std::io::{self, Read, Write};
use std::path::Path;

use little_raft::Snapshot;
use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use crate::files::directory::database;
use crate::files::pages::{self, Page, PagesError, Stamp, count, numbers};
use crate::state::staged::{Progress, Staged};

/// The beginning of a snapshot. All pages follow, and then the staged ones.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Header {
    /// The last change.
    pub stamp: Stamp,
    /// The number of pages.
    pub count: u32,
    /// The staged pages.
    pub staged: Progress,
}

impl Header {
    /// Reads it, behind its length.
    ///
    /// # Errors
    /// Those of the source, and if this is no header.
    pub fn read(from: &mut dyn Read) -> io::Result<Self> {
        let mut length = [0];
        from.read_exact(&mut length)?;
        let mut bytes = vec![0; length[0].into()];
        from.read_exact(&mut bytes)?;
        postcard::from_bytes(&bytes).map_err(io::Error::other)
    }

    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        let bytes = postcard::to_stdvec(&self).map_err(io::Error::other)?;
        out.write_all(&[bytes.len() as u8])?;
        out.write_all(&bytes)
    }
}

/// The database as it was when this was opened.
pub struct View {
    connection: Connection,
    /// The last change.
    pub stamp: Stamp,
    /// The number of pages.
    pub count: u32,
}

impl View {
    /// Opens the database in a replica's directory.
    ///
    /// # Errors
    /// Those of SQLite.
    pub fn open(directory: &Path) -> rusqlite::Result<Self> {
        let connection = pages::open(&database(directory))?;
        // The first read decides what this connection sees from now on.
        connection.execute_batch("BEGIN")?;
        Ok(Self {
            stamp: Stamp::read(&connection)?,
            count: count(&connection)?,
            connection,
        })
    }

    /// Returns all pages.
    pub fn pages(&self) -> impl Iterator<Item = Result<Page, PagesError>> + '_ {
        numbers(1..=self.count).map(|number| self.page(number))
    }

    /// Returns one page.
    ///
    /// # Errors
    /// If it is missing, and those of SQLite.
    pub fn page(&self, number: u32) -> Result<Page, PagesError> {
        let page = Page::read(&self.connection, number)?;
        page.ok_or_else(|| io::Error::other(format!("page {number} is missing")).into())
    }
}

/// All that a replica needs to go on: the database, and what is staged.
pub struct FullSnapshot {
    /// The database.
    pub view: View,
    /// The staged pages.
    pub staged: Staged,
}

impl Snapshot for FullSnapshot {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let header = Header {
            stamp: self.view.stamp,
            count: self.view.count,
            staged: self.staged.progress,
        };
        header.write_to(out)?;
        for page in self.view.pages() {
            out.write_all(&page.map_err(io::Error::other)?.content)?;
        }
        self.staged.write_to(out)
    }
}
