//! Finds the pages that an open transaction has written. SQLite has no API for this, but its WAL
//! index records the page number of every frame, including uncommitted ones. The format is
//! described at <https://sqlite.org/walformat.html>.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::files::directory::aux_path;

/// The number of 32-bit page numbers in each block of the WAL index. The rest of the block holds
/// SQLite's hash table.
const BLOCK_SLOTS: u64 = 4_096;
const BLOCK_BYTES: u64 = 32 << 10;
/// The number of slots that the header occupies in the first block.
const HEADER_SLOTS: u64 = 34;
/// The offset of the header field that counts committed frames.
const COMMITTED_OFFSET: u64 = 16;

/// A database's WAL index. The file must stay open, because closing any descriptor for a file
/// releases all POSIX locks that SQLite holds on that file.
pub struct Frames {
    index: File,
}

impl Frames {
    /// Opens the WAL index of a database. A SQLite connection must already have read from the
    /// database, and that connection must stay open.
    ///
    /// # Errors
    /// Returns an error if the index cannot be opened.
    pub fn open(database: &Path) -> io::Result<Self> {
        let index = File::open(aux_path(database, "-shm"))?;
        Ok(Self { index })
    }

    /// Returns a superset of the page numbers in the WAL. Only these pages can be newer than the
    /// main database file.
    ///
    /// # Errors
    /// Returns an error if the index cannot be read.
    pub fn all(&self) -> io::Result<Vec<u32>> {
        self.after(0)
    }

    /// Returns a superset of the page numbers that the open transaction has written to the WAL. At
    /// a block boundary, stale numbers from an earlier WAL may be included.
    ///
    /// # Errors
    /// Returns an error if the index cannot be read.
    pub fn uncommitted(&self) -> io::Result<Vec<u32>> {
        self.after(self.committed()?)
    }

    /// Returns the number of committed frames in the WAL.
    ///
    /// # Errors
    /// Returns an error if the index cannot be read.
    pub fn committed(&self) -> io::Result<u32> {
        let mut committed = [0; 4];
        self.index.read_exact_at(&mut committed, COMMITTED_OFFSET)?;
        Ok(number(&committed))
    }

    fn after(&self, frames: u32) -> io::Result<Vec<u32>> {
        let first = HEADER_SLOTS + u64::from(frames);
        let mut block = first / BLOCK_SLOTS;
        let mut skipped = first % BLOCK_SLOTS;
        let mut pages = Vec::new();
        loop {
            let mut bytes = vec![0; (BLOCK_SLOTS - skipped) as usize * 4];
            let offset = block * BLOCK_BYTES + skipped * 4;
            match self.index.read_exact_at(&mut bytes, offset) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(pages),
                read => read?,
            }
            for page in bytes.chunks_exact(4).map(number) {
                if page == 0 {
                    return Ok(pages);
                }
                pages.push(page);
            }
            block += 1;
            skipped = 0;
        }
    }
}

/// The index uses native byte order.
fn number(bytes: &[u8]) -> u32 {
    u32::from_ne_bytes(bytes.try_into().expect("slice should have four bytes"))
}
