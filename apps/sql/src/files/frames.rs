//! The pages that a transaction has written, before it ends. No function of SQLite names them, but the index of its write-ahead log does:
//! SQLite notes there the page of each frame that it writes, and reads its own uncommitted pages that way.
//! <https://sqlite.org/walformat.html> describes the index.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Each block of the index has so many numbers of four bytes. A table follows that SQLite searches.
const NUMBERS: u64 = 4_096;
const BLOCK_BYTES: u64 = 32 << 10;
/// The header takes the place of so many numbers in the first block.
const HEADER_NUMBERS: u64 = 34;
/// The place in the header that says how many frames are committed.
const COMMITTED: u64 = 16;

/// The write-ahead log of a database, and its index. They stay open: to close a file would end the locks that SQLite has on it.
pub struct Frames {
    log: File,
    index: File,
}

impl Frames {
    /// Opens the files beside a database. A connection must have written to it, and stay open.
    ///
    /// # Errors
    /// If they can't be opened.
    pub fn open(database: &Path) -> io::Result<Self> {
        let beside = |suffix: &str| {
            let mut path = database.as_os_str().to_owned();
            path.push(suffix);
            File::open(path)
        };
        Ok(Self {
            log: beside("-wal")?,
            index: beside("-shm")?,
        })
    }

    /// Flushes all commits to the disk.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn flush(&self) -> io::Result<()> {
        self.log.sync_data()
    }

    /// Returns the numbers of all pages that the transaction has written to the log. Others can be among them: where a block begins, the
    /// numbers of an earlier log may follow.
    ///
    /// # Errors
    /// If the index can't be read.
    pub fn uncommitted(&self) -> io::Result<Vec<u32>> {
        let mut committed = [0; 4];
        self.index.read_exact_at(&mut committed, COMMITTED)?;
        let first = HEADER_NUMBERS + u64::from(number(&committed));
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
