//! The header of a database: the first 100 bytes of its first page. <https://sqlite.org/fileformat.html> describes it.

use std::ops::Range;

use crate::files::pages::PAGE_BYTES;

/// The length of the header.
pub const HEADER_BYTES: usize = 100;
const MAGIC: &[u8] = b"SQLite format 3\0";
const PAGE_SIZE: Range<usize> = 16..18;
/// Both bytes are 1 in a file without a write-ahead log, and 2 in a file with one. SQLite doesn't write to files with higher versions.
const VERSIONS: Range<usize> = 18..20;
/// These bytes are the same in all files.
const FRACTIONS: Range<usize> = 21..24;

/// A field of four bytes. Its value is its offset.
#[derive(Clone, Copy)]
pub enum Field {
    /// The number of pages.
    Count = 28,
    /// A connection reads the schema again when this number has changed.
    SchemaCookie = 40,
    /// The format of the schema, up to 4.
    SchemaFormat = 44,
    /// It is 0 in a file without `auto_vacuum`.
    LargestRoot = 52,
    /// The encoding of texts, up to 3.
    Encoding = 56,
    /// It is 0 unless `auto_vacuum` is `incremental`.
    Incremental = 64,
}

impl Field {
    /// Reads the field from a first page.
    pub fn get(self, first: &[u8]) -> u32 {
        u32::from_be_bytes(first[self as usize..][..4].try_into().expect("four bytes"))
    }

    /// Writes the field to a first page.
    pub fn set(self, first: &mut [u8], value: u32) {
        first[self as usize..][..4].copy_from_slice(&value.to_be_bytes());
    }
}

/// Writes what SQLite writes into the first page of a new file. The page must be all zeros.
pub fn for_empty_database(first: &mut [u8]) {
    /// The table of the schema follows the header. It is one leaf without rows.
    const LEAF: [u8; 7] = [13, 0, 0, 0, 0, (PAGE_BYTES >> 8) as u8, 0];
    first[..MAGIC.len()].copy_from_slice(MAGIC);
    first[PAGE_SIZE].copy_from_slice(&(PAGE_BYTES as u16).to_be_bytes());
    first[FRACTIONS].copy_from_slice(&[64, 32, 32]);
    for_replicas(first, 1);
    first[HEADER_BYTES..][..LEAF.len()].copy_from_slice(&LEAF);
}

/// Changes the header of a file with `count` pages so that replicas can use the file.
pub fn for_replicas(first: &mut [u8], count: u32) {
    for version in &mut first[VERSIONS] {
        *version = (*version).max(2);
    }
    // Old versions of SQLite leave a wrong number here.
    Field::Count.set(first, count);
    // Both kinds of `auto_vacuum` have the same pages.
    if vacuums_at_commit(first) {
        Field::Incremental.set(first, 1);
    }
}

/// Changes the header so that the file needs no write-ahead log.
pub fn for_backup(first: &mut [u8]) {
    first[VERSIONS].fill(1);
}

/// Checks that a replica can go on with this first page.
///
/// # Errors
/// The text says which field is wrong.
pub fn check(first: &[u8]) -> Result<(), &'static str> {
    if !first.starts_with(MAGIC) || first[FRACTIONS] != [64, 32, 32] {
        Err("the header is not that of a SQLite file")
    } else if first[PAGE_SIZE] != (PAGE_BYTES as u16).to_be_bytes() {
        Err("the header has another page size")
    } else if first[VERSIONS] != [2, 2] {
        Err("the header has a file format version that can't be written")
    } else if Field::Count.get(first) == 0 {
        Err("the header counts no pages")
    } else if Field::SchemaFormat.get(first) > 4 {
        Err("the header has an unknown schema format")
    } else if Field::Encoding.get(first) > 3 {
        Err("the header has an unknown text encoding")
    } else if vacuums_at_commit(first) {
        Err("the header has `auto_vacuum = full`")
    } else {
        Ok(())
    }
}

/// With `auto_vacuum = full`, each replica's own commit would move pages, after their checksum was made.
fn vacuums_at_commit(first: &[u8]) -> bool {
    Field::LargestRoot.get(first) != 0 && Field::Incremental.get(first) == 0
}
