//! Chunk files with per-block checksums, so that a partial read can be verified without reading the
//! whole file.

use std::fmt;
use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use littleraft_wal::{Disk, DiskFile};
use parking_lot::RwLock;
use parquet::errors::Result;
use parquet::file::reader::{ChunkReader, Length};

/// The size of a checksummed block, which is also the minimum read size.
const BLOCK_BYTES: usize = 32 << 10;

/// The checksums of a file's blocks.
pub type Checksums = Arc<[u32]>;

/// Computes the block checksums of a file.
pub fn checksums(bytes: &[u8]) -> Checksums {
    bytes.chunks(BLOCK_BYTES).map(crc32c::crc32c).collect()
}

/// Returns the error for a corrupt or missing file.
pub fn corruption_error(path: &Path) -> io::Error {
    let path = path.display();
    let text = format!(
        "{path} is corrupt or missing; keep the data directory unless a majority of the replicas \
         is healthy"
    );
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Whether the [`ChunkStore`](crate::files::ChunkStore) that a chunk belongs to has been closed.
/// Once the store is closed, a repair may reuse the chunk's path for a different file.
pub type IsClosed = Arc<RwLock<bool>>;

/// The file of a chunk. Once the chunk is obsolete, the file is removed when the last reference to
/// it is dropped.
pub struct ChunkFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    checksums: Checksums,
    is_removed: AtomicBool,
    is_closed: IsClosed,
}

impl fmt::Debug for ChunkFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.path.display())
    }
}

impl Drop for ChunkFile {
    fn drop(&mut self) {
        let is_closed = self.is_closed.read();
        if *self.is_removed.get_mut() && !*is_closed {
            // If this fails, the file is removed at the next startup.
            let _ = self.disk.remove(&self.path);
        }
    }
}

impl ChunkFile {
    /// Creates a handle for a file, which does not have to exist yet.
    pub fn new(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        checksums: Checksums,
        is_closed: IsClosed,
    ) -> Self {
        Self {
            disk,
            path,
            checksums,
            is_removed: AtomicBool::new(false),
            is_closed,
        }
    }

    /// Returns the file's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the file's block checksums.
    pub fn checksums(&self) -> &Checksums {
        &self.checksums
    }

    /// Marks the file to be removed when it has no more readers.
    pub fn remove(&self) {
        self.is_removed.store(true, Ordering::Release);
    }

    /// Opens the file.
    ///
    /// # Errors
    /// Returns an error if it cannot be opened or has an unexpected length. The message includes
    /// the path.
    pub fn open(self: &Arc<Self>) -> io::Result<OpenFile> {
        let file = self
            .disk
            .open(&self.path)
            .map_err(|error| self.read_error(&error))?;
        let length = file.length().map_err(|error| self.read_error(&error))?;
        if length.div_ceil(BLOCK_BYTES as u64) != self.checksums.len() as u64 {
            return Err(corruption_error(&self.path));
        }
        Ok(OpenFile {
            chunk: Arc::clone(self),
            file,
            length,
        })
    }

    fn read_error(&self, error: &io::Error) -> io::Error {
        let path = self.path.display();
        io::Error::new(error.kind(), format!("cannot read {path}: {error}"))
    }
}

/// An open chunk file.
#[derive(Clone)]
pub struct OpenFile {
    chunk: Arc<ChunkFile>,
    file: Arc<dyn DiskFile>,
    length: u64,
}

impl OpenFile {
    /// Reads the whole file.
    ///
    /// # Errors
    /// Returns an error if it cannot be read or is corrupt. The message includes the path.
    pub fn read_all(&self) -> io::Result<Bytes> {
        self.read_range(0..self.length)
    }

    /// Reads and verifies a byte range. A range beyond the end of the file is treated as
    /// corruption.
    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        let corruption_error = || corruption_error(&self.chunk.path);
        if range.start > range.end || range.end > self.length {
            return Err(corruption_error());
        }
        let block = BLOCK_BYTES as u64;
        let start = range.start / block * block;
        let end = range.end.next_multiple_of(block).min(self.length);
        let mut bytes = vec![0; (end - start) as usize];
        self.file
            .read_at(&mut bytes, start)
            .map_err(|error| self.chunk.read_error(&error))?;
        let checksums = &self.chunk.checksums[(start / block) as usize..];
        let mut blocks = bytes.chunks(BLOCK_BYTES).zip(checksums);
        if blocks.all(|(block, checksum)| crc32c::crc32c(block) == *checksum) {
            let range = (range.start - start) as usize..(range.end - start) as usize;
            Ok(Bytes::from(bytes).slice(range))
        } else {
            Err(corruption_error())
        }
    }
}

impl Length for OpenFile {
    fn len(&self) -> u64 {
        self.length
    }
}

impl ChunkReader for OpenFile {
    type T = BufReader<FileReader>;

    fn get_read(&self, start: u64) -> Result<Self::T> {
        let file = self.clone();
        Ok(BufReader::with_capacity(
            1 << 10,
            FileReader { file, start },
        ))
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        Ok(self.read_range(start..start + length as u64)?)
    }
}

/// A sequential reader that starts at an offset in a file.
pub struct FileReader {
    file: OpenFile,
    start: u64,
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let end = self.file.length.min(self.start + buffer.len() as u64);
        let bytes = self.file.read_range(self.start..end)?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        self.start += bytes.len() as u64;
        Ok(bytes.len())
    }
}
