//! A database as it is at one moment, while others go on writing.

use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use rusqlite::Connection;

use crate::files::header;
use crate::files::open::OpenFile;
use crate::files::pages::{self, LOCK_PAGE, PAGE_BYTES, Page, PagesError, Stamp, count, numbers};
use crate::files::preimages::Preimages;
use crate::files::turns::lock;

/// The database as it was when this was opened.
pub struct View {
    connection: Connection,
    preimages: Arc<Mutex<Preimages>>,
    /// The last change.
    pub stamp: Stamp,
    /// The number of pages.
    pub count: u32,
    file: Arc<OpenFile>,
}

impl View {
    /// Looks at the newest state of a file.
    ///
    /// # Errors
    /// Those of SQLite.
    pub fn open(file: Arc<OpenFile>) -> Result<Self, PagesError> {
        let mut views = lock(&file.views);
        let opened = pages::open(&file.stored.path).and_then(|connection| {
            Ok((Stamp::read(&connection)?, count(&connection)?, connection))
        });
        let (stamp, count, connection) = file.stored.watch(opened.map_err(Into::into))?;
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

    /// Returns all pages. If their checksum is wrong, an error takes the place of the last one.
    pub fn pages(&self) -> impl Iterator<Item = Result<Page, PagesError>> + '_ {
        let mut checksum = 0_u64;
        numbers(1..=self.count).map(move |number| {
            let page = self.page(number)?;
            checksum = checksum.wrapping_add(page.hash());
            if number == self.count && checksum != self.stamp.checksum {
                let wrong = PagesError::damaged("the checksum of its pages is wrong");
                return self.file.stored.watch(Err(wrong));
            }
            Ok(page)
        })
    }

    /// Returns one page.
    ///
    /// # Errors
    /// If it is missing, and those of SQLite.
    pub fn page(&self, number: u32) -> Result<Page, PagesError> {
        // A long download must not delay a repair.
        self.file.stored.gate.check()?;
        let current = Page::read(&self.connection, number).map_err(PagesError::from);
        // A change saves a page before it commits, so this finds any page that was read too late.
        let original = lock(&self.preimages).get(number)?;
        let page = original.map_or(current, |page| Ok(Some(page)));
        let page = page.and_then(|found| found.ok_or_else(|| PagesError::damaged("a page is missing")));
        self.file.stored.watch(page)
    }

    /// Writes all for [`NewFile::receive`](crate::files::new_file::NewFile::receive) on another replica.
    ///
    /// # Errors
    /// Those of both sides.
    pub fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.stamp.to_bytes())?;
        out.write_all(&self.count.to_le_bytes())?;
        for page in self.pages() {
            out.write_all(&page.map_err(io::Error::other)?.content)?;
        }
        Ok(())
    }

    /// Writes all as a plain SQLite file.
    ///
    /// # Errors
    /// Those of both sides.
    pub fn write_plain(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut pages = self.pages();
        pages.try_for_each(|page| out.write_all(&plain(page.map_err(io::Error::other)?)))
    }
}

/// Returns the bytes that a plain file has for this page.
pub fn plain(page: Page) -> Bytes {
    let mut content = page.content.to_vec();
    if page.number == 1 {
        header::for_backup(&mut content);
    }
    if page.number == LOCK_PAGE + 1 {
        // Replicas leave out the page before this one, but it has its place in a file.
        content.splice(..0, [0; PAGE_BYTES]);
    }
    content.into()
}
