//! The buckets of a bbolt file: each is a tree of pages with its entries in the order of their keys.

use std::io;

use bytes::{Buf, Bytes};

use super::damaged;
use super::page::{Entry, Page, Pages};

/// The most pages between the root of a tree and an entry. Each branch has two pages below it at least.
const DEPTH_MAX: usize = 48;

/// Walks through the entries of one bucket. Nothing follows an error.
///
/// The keys must rise, and no page below a branch may be empty. So a tree whose pages lead in a circle ends with an error.
#[derive(Debug)]
pub struct Entries<'a> {
    pages: &'a Pages,
    /// The pages from the root to the next entry, and the next element of each.
    path: Vec<(Page, usize)>,
    newest: Bytes,
}

impl<'a> Entries<'a> {
    /// Begins with the bucket of all buckets.
    ///
    /// # Errors
    /// If its first page can't be read.
    pub fn of_root(pages: &'a Pages) -> io::Result<Self> {
        Ok(Self::below(pages, pages.page(pages.root())?))
    }

    /// Begins with the bucket that has this `value` in the bucket of all buckets. A small one is inside the value.
    ///
    /// # Errors
    /// If its first page can't be read.
    pub fn of_bucket(pages: &'a Pages, mut value: Bytes) -> io::Result<Self> {
        let wrong = || damaged("one of its buckets is no bucket");
        let root = value.try_get_u64_le().map_err(|_| wrong())?;
        let _sequence = value.try_get_u64_le().map_err(|_| wrong())?;
        let page = match root {
            0 => Page::new(value).filter(|page| page.is_leaf).ok_or_else(wrong)?,
            root => pages.page(root)?,
        };
        Ok(Self::below(pages, page))
    }

    fn below(pages: &'a Pages, page: Page) -> Self {
        Self {
            pages,
            path: vec![(page, 0)],
            newest: Bytes::new(),
        }
    }

    fn advance(&mut self) -> io::Result<Option<Entry>> {
        let wrong = |what| damaged(format!("one of its pages {what}"));
        while let Some((page, next)) = self.path.last_mut() {
            let index = *next;
            *next += 1;
            if index == page.count {
                self.path.pop();
            } else if page.is_leaf {
                let entry = page.entry(index);
                let entry = entry.ok_or_else(|| wrong("has an entry that lies elsewhere"))?;
                if entry.key <= self.newest {
                    return Err(wrong("has keys out of order"));
                }
                self.newest = entry.key.clone();
                return Ok(Some(entry));
            } else {
                let child = page.child(index);
                let child = child.ok_or_else(|| wrong("has more elements than room"))?;
                let child = self.pages.page(child)?;
                if child.count == 0 || self.path.len() == DEPTH_MAX {
                    return Err(wrong("leads nowhere"));
                }
                self.path.push((child, 0));
            }
        }
        Ok(None)
    }
}

impl Iterator for Entries<'_> {
    type Item = io::Result<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        let advanced = self.advance();
        if advanced.is_err() {
            self.path.clear();
        }
        advanced.transpose()
    }
}
