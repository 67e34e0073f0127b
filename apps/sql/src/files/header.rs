//! The database header, which is the first 100 bytes of page 1. The format is described at
//! <https://sqlite.org/fileformat.html>.

use std::ops::Range;

/// The page size in bytes.
pub const PAGE_BYTES: usize = 4096;

/// The length of the header.
pub const HEADER_BYTES: usize = 100;
const MAGIC: &[u8] = b"SQLite format 3\0";
const PAGE_SIZE: Range<usize> = 16..18;
/// The file format version fields, which are 1 in rollback journal mode and 2 in WAL mode. SQLite
/// does not write to files with higher versions.
const VERSIONS: Range<usize> = 18..20;
/// The payload fractions, which are the same in all files.
const FRACTIONS: Range<usize> = 21..24;

/// A four-byte header field. The discriminant is its offset.
#[derive(Clone, Copy)]
pub enum Field {
    /// The number of pages.
    Count = 28,
    /// The schema cookie. Connections reload the schema when it changes.
    SchemaCookie = 40,
    /// The schema format number, at most 4.
    SchemaFormat = 44,
    /// The largest root page, or 0 without `auto_vacuum`.
    LargestRoot = 52,
    /// The text encoding, at most 3.
    Encoding = 56,
    /// Non-zero if `auto_vacuum` is `incremental`.
    Incremental = 64,
}

impl Field {
    /// Reads the field from page 1.
    pub fn get(self, first: &[u8]) -> u32 {
        u32::from_be_bytes(
            first[self as usize..][..4]
                .try_into()
                .expect("slice should have four bytes"),
        )
    }

    /// Writes the field to page 1.
    pub fn set(self, first: &mut [u8], value: u32) {
        first[self as usize..][..4].copy_from_slice(&value.to_be_bytes());
    }
}

/// Initializes page 1 like SQLite does for a new file. The page must be zeroed.
pub fn for_empty_database(first: &mut [u8]) {
    /// The schema table, which follows the header and is a single empty leaf.
    const LEAF: [u8; 7] = [13, 0, 0, 0, 0, (PAGE_BYTES >> 8) as u8, 0];
    first[..MAGIC.len()].copy_from_slice(MAGIC);
    first[PAGE_SIZE].copy_from_slice(&(PAGE_BYTES as u16).to_be_bytes());
    first[FRACTIONS].copy_from_slice(&[64, 32, 32]);
    for_replicas(first, 1);
    first[HEADER_BYTES..][..LEAF.len()].copy_from_slice(&LEAF);
}

/// Adapts the header of a file with `count` pages for use by replicas.
pub fn for_replicas(first: &mut [u8], count: u32) {
    for version in &mut first[VERSIONS] {
        *version = (*version).max(2);
    }
    // Old SQLite versions leave a stale page count.
    Field::Count.set(first, count);
    // Both `auto_vacuum` modes use the same page layout.
    if vacuums_at_commit(first) {
        Field::Incremental.set(first, 1);
    }
}

/// Switches the header out of WAL mode.
pub fn for_backup(first: &mut [u8]) {
    first[VERSIONS].fill(1);
}

/// Checks that a replica can use a database with this first page.
///
/// # Errors
/// Returns a message that names the invalid field.
pub fn check(first: &[u8]) -> Result<(), &'static str> {
    if !first.starts_with(MAGIC) || first[FRACTIONS] != [64, 32, 32] {
        Err("not a SQLite file header")
    } else if first[PAGE_SIZE] != (PAGE_BYTES as u16).to_be_bytes() {
        Err("unsupported page size in the header")
    } else if first[VERSIONS] != [2, 2] {
        Err("unsupported file format version in the header")
    } else if Field::Count.get(first) == 0 {
        Err("page count in the header is zero")
    } else if Field::SchemaFormat.get(first) > 4 {
        Err("unknown schema format in the header")
    } else if Field::Encoding.get(first) > 3 {
        Err("unknown text encoding in the header")
    } else if vacuums_at_commit(first) {
        Err("`auto_vacuum = full` is not supported")
    } else {
        Ok(())
    }
}

/// Returns whether `auto_vacuum = full` is set. In that mode, the commit on each replica would move
/// pages after the checksum had been computed.
fn vacuums_at_commit(first: &[u8]) -> bool {
    Field::LargestRoot.get(first) != 0 && Field::Incremental.get(first) == 0
}
