//! bbolt buckets. Each bucket is a B+ tree of pages with entries sorted by key.

use std::io;

use bytes::{Buf, Bytes};

use super::corrupt;
use super::page::{Entry, Page, Pages};

/// The maximum tree depth. Every branch has at least two children.
const DEPTH_MAX: usize = 48;

/// An iterator over the entries of a bucket. Iteration stops after the first error.
///
/// The iterator checks that keys are strictly increasing and that child pages are not empty, so a
/// cycle in the tree results in an error rather than an infinite loop.
#[derive(Debug)]
pub struct Entries<'a> {
    pages: &'a Pages,
    /// The pages on the path from the root to the next entry, and the index of the next element in
    /// each page.
    path: Vec<(Page, usize)>,
    last_key: Bytes,
}

impl<'a> Entries<'a> {
    /// Iterates over the root bucket, which contains all other buckets.
    ///
    /// # Errors
    ///
    /// Returns an error if the root page cannot be read.
    pub fn of_root(pages: &'a Pages) -> io::Result<Self> {
        Ok(Self::starting_at(pages, pages.page(pages.root())?))
    }

    /// Iterates over the bucket described by `value`, an entry of the root bucket. Small buckets
    /// are stored inline in the value.
    ///
    /// # Errors
    ///
    /// Returns an error if the bucket's first page cannot be read.
    pub fn of_bucket(pages: &'a Pages, mut value: Bytes) -> io::Result<Self> {
        let invalid = || corrupt("invalid bucket header");
        let root = value.try_get_u64_le().map_err(|_| invalid())?;
        let _sequence = value.try_get_u64_le().map_err(|_| invalid())?;
        let page = match root {
            0 => Page::new(value).filter(|page| page.is_leaf).ok_or_else(invalid)?,
            root => pages.page(root)?,
        };
        Ok(Self::starting_at(pages, page))
    }

    fn starting_at(pages: &'a Pages, page: Page) -> Self {
        Self { pages, path: vec![(page, 0)], last_key: Bytes::new() }
    }

    fn advance(&mut self) -> io::Result<Option<Entry>> {
        let invalid = |reason| corrupt(format!("a page {reason}"));
        while let Some((page, next)) = self.path.last_mut() {
            let index = *next;
            *next += 1;
            if index == page.count {
                self.path.pop();
            } else if page.is_leaf {
                let entry = page.entry(index);
                let entry = entry.ok_or_else(|| invalid("has an entry out of bounds"))?;
                if entry.key <= self.last_key {
                    return Err(invalid("has keys out of order"));
                }
                self.last_key = entry.key.clone();
                return Ok(Some(entry));
            } else {
                let child = page.child(index);
                let child = child.ok_or_else(|| invalid("has too many elements"))?;
                let child = self.pages.page(child)?;
                if child.count == 0 || self.path.len() == DEPTH_MAX {
                    return Err(invalid("has an empty child or is nested too deeply"));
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
