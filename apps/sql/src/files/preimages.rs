//! Copy-on-write storage for a [`View`](crate::files::view::View).
//!
//! A view holds no read transaction, because a read transaction would keep SQLite from
//! checkpointing the WAL during a slow backup or snapshot. Instead, each change first saves the
//! original content of the pages that it overwrites. A page is saved at most once, so a view never
//! uses more disk space than the size of its database.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rusqlite::Connection;

use crate::files::pages::{PAGE_BYTES, Page};

/// The original content of the pages that changed after a view was opened.
pub struct Preimages {
    directory: PathBuf,
    page_count: u32,
    /// An unlinked file, created on first use.
    file: Option<File>,
    offsets: HashMap<u32, u64>,
    failure: Option<io::Error>,
}

impl Preimages {
    /// Creates empty storage in `directory` for a view of `page_count` pages.
    pub fn new(directory: PathBuf, page_count: u32) -> Self {
        Self {
            directory,
            page_count,
            file: None,
            offsets: HashMap::new(),
            failure: None,
        }
    }

    /// Saves the pages that are about to change. If saving fails, later reads from the view fail,
    /// but the change still proceeds.
    pub fn save(&mut self, connection: &Connection, mut numbers: impl Iterator<Item = u32>) {
        if self.failure.is_none()
            && let Err(error) = numbers.try_for_each(|number| self.save_page(connection, number))
        {
            self.file = None;
            self.failure = Some(error);
        }
    }

    fn save_page(&mut self, connection: &Connection, number: u32) -> io::Result<()> {
        if number > self.page_count || self.offsets.contains_key(&number) {
            return Ok(());
        }
        let page = Page::read(connection, number).map_err(io::Error::other)?;
        let page = page.ok_or(io::ErrorKind::UnexpectedEof)?;
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(tempfile::tempfile_in(&self.directory)?),
        };
        let offset = self.offsets.len() as u64 * PAGE_BYTES as u64;
        file.write_all_at(&page.content, offset)?;
        self.offsets.insert(number, offset);
        Ok(())
    }

    /// Returns the original content of a page, or `None` if it has not changed.
    ///
    /// # Errors
    /// Returns an error if the page cannot be read, or an earlier page could not be saved.
    pub fn get(&self, number: u32) -> io::Result<Option<Page>> {
        if let Some(error) = &self.failure {
            let message = format!("cannot preserve a page for a consistent copy: {error}");
            return Err(io::Error::new(error.kind(), message));
        }
        let Some((file, offset)) = self.file.as_ref().zip(self.offsets.get(&number)) else {
            return Ok(None);
        };
        let mut content = vec![0; PAGE_BYTES];
        file.read_exact_at(&mut content, *offset)?;
        Ok(Some(Page::new(number, content)))
    }
}
