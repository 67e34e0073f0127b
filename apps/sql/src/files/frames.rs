//! The pages that a transaction has written, before it ends. No function of SQLite names them, but the index of its write-ahead log does:
//! SQLite notes there the page of each frame that it writes, and reads its own uncommitted pages that way.
//! <https://sqlite.org/walformat.html> describes the index.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::files::directory::beside;

/// Each block of the index has so many numbers of four bytes. A table follows that SQLite searches.
const NUMBERS: u64 = 4_096;
const BLOCK_BYTES: u64 = 32 << 10;
/// The header takes the place of so many numbers in the first block.
const HEADER_NUMBERS: u64 = 34;
/// The place in the header that says how many frames are committed.
const COMMITTED: u64 = 16;

/// The index of a database's write-ahead log. It stays open: to close a file would end the locks that SQLite has on it.
pub struct Frames {
    index: File,
}

impl Frames {
    /// Opens the index beside a database. A connection must have read from it, and stay open.
    ///
    /// # Errors
    /// If it can't be opened.
    pub fn open(database: &Path) -> io::Result<Self> {
        let index = File::open(beside(database, "-shm"))?;
        Ok(Self { index })
    }

    /// Returns the numbers of all pages in the log, and perhaps of others. Only these can be newer than the database's own file.
    ///
    /// # Errors
    /// If the index can't be read.
    pub fn all(&self) -> io::Result<Vec<u32>> {
        self.after(0)
    }

    /// Returns the numbers of all pages that the transaction has written to the log. Others can be among them: where a block begins, the
    /// numbers of an earlier log may follow.
    ///
    /// # Errors
    /// If the index can't be read.
    pub fn uncommitted(&self) -> io::Result<Vec<u32>> {
        let mut committed = [0; 4];
        self.index.read_exact_at(&mut committed, COMMITTED)?;
        self.after(number(&committed))
    }

    fn after(&self, frames: u32) -> io::Result<Vec<u32>> {
        let first = HEADER_NUMBERS + u64::from(frames);
        let (mut block, mut skipped) = (first / NUMBERS, first % NUMBERS);
        let mut pages = Vec::new();
        loop {
            let mut bytes = vec![0; (NUMBERS - skipped) as usize * 4];
            let place = block * BLOCK_BYTES + skipped * 4;
            match self.index.read_exact_at(&mut bytes, place) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(pages),
                read => read?,
            }
            for page in bytes.chunks_exact(4).map(number) {
                if page == 0 {
                    return Ok(pages);
                }
                pages.push(page);
            }
            (block, skipped) = (block + 1, 0);
        }
    }
}

/// The index is in the machine's own order of bytes.
fn number(bytes: &[u8]) -> u32 {
    u32::from_ne_bytes(bytes.try_into().expect("four bytes"))
}
