//! Consistent views of a database that do not block writers.

use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rusqlite::Connection;

use crate::files::header;
use crate::files::open::OpenFile;
use crate::files::pages::{self, LOCK_PAGE, PAGE_BYTES, Page, PagesError, Stamp, count, numbers};
use crate::files::preimages::Preimages;

/// The state of a database at the time when the view was opened.
pub struct View {
    connection: Connection,
    preimages: Arc<Mutex<Preimages>>,
    /// The stamp of the last change.
    pub stamp: Stamp,
    /// The number of pages.
    pub count: u32,
    file: Arc<OpenFile>,
}

impl View {
    /// Opens a view of the file's latest state.
    ///
    /// # Errors
    /// Returns an error if a SQLite operation fails.
    pub fn open(file: Arc<OpenFile>) -> Result<Self, PagesError> {
        let mut views = file.views.lock();
        let opened = pages::open(&file.stored.path).and_then(|connection| {
            Ok((Stamp::read(&connection)?, count(&connection)?, connection))
        });
        let (stamp, count, connection) =
            file.stored.detect_corruption(opened.map_err(Into::into))?;
        let directory = file.stored.path.with_file_name("");
        let preimages = Arc::new(Mutex::new(Preimages::new(directory, count)));
        views.retain(|view| view.strong_count() > 0);
        views.push(Arc::downgrade(&preimages));
        drop(views);
        Ok(Self {
            connection,
            preimages,
            stamp,
            count,
            file,
        })
    }

    /// Iterates over all pages. On a checksum mismatch, the last item is an error.
    pub fn pages(&self) -> impl Iterator<Item = Result<Page, PagesError>> + '_ {
        let mut checksum = 0_u64;
        numbers(1..=self.count).map(move |number| {
            let page = self.page(number)?;
            checksum = checksum.wrapping_add(page.hash());
            if number == self.count && checksum != self.stamp.checksum {
                let error = PagesError::corrupt("checksum mismatch");
                return self.file.stored.detect_corruption(Err(error));
            }
            Ok(page)
        })
    }

    /// Returns one page.
    ///
    /// # Errors
    /// Returns an error if the page is missing, or a SQLite operation fails.
    pub fn page(&self, number: u32) -> Result<Page, PagesError> {
        // A long download must not delay a repair.
        self.file.stored.gate.check()?;
        let current = Page::read(&self.connection, number).map_err(PagesError::from);
        // A change saves the original page before it commits. If the read above returned a newer
        // version of the page, the original is therefore available here.
        let original = self.preimages.lock().get(number)?;
        let page = original.map_or(current, |page| Ok(Some(page)));
        let page =
            page.and_then(|found| found.ok_or_else(|| PagesError::corrupt("a page is missing")));
        self.file.stored.detect_corruption(page)
    }

    /// Writes the database for [`NewFile::receive`](crate::files::new_file::NewFile::receive) on
    /// another replica.
    ///
    /// # Errors
    /// Returns an error if reading a page or writing to `out` fails.
    pub fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.stamp.to_bytes())?;
        out.write_all(&self.count.to_le_bytes())?;
        for page in self.pages() {
            out.write_all(&page.map_err(io::Error::other)?.content)?;
        }
        Ok(())
    }

    /// Writes the database as a plain SQLite file.
    ///
    /// # Errors
    /// Returns an error if reading a page or writing to `out` fails.
    pub fn write_plain(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut pages = self.pages();
        pages.try_for_each(|page| out.write_all(&plain(page.map_err(io::Error::other)?)))
    }
}

/// Returns the bytes of this page in a plain SQLite file.
pub fn plain(page: Page) -> Bytes {
    let mut content = page.content.to_vec();
    if page.number == 1 {
        header::for_backup(&mut content);
    }
    if page.number == LOCK_PAGE + 1 {
        // A plain SQLite file must contain the lock-byte page, which replicas skip. Insert it in
        // front of this page.
        content.splice(..0, [0; PAGE_BYTES]);
    }
    content.into()
}
