//! A database file that is built page by page before SQLite opens it.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use parking_lot::Mutex;
use tempfile::NamedTempFile;

use crate::files::directory::{create_temp_file, sync_dir};
use crate::files::pages::{PAGE_BYTES, Page, STAMP, Stamp, numbers};

/// The number of bytes written between syncs. The file is synced incrementally because one large
/// sync would delay the syncs of the Raft log.
const SYNC_INTERVAL_BYTES: u64 = 4 << 20;

/// A database file under construction, which is removed on drop.
pub struct NewFile {
    file: NamedTempFile,
    unsynced_bytes: u64,
    /// The stamp of the finished file.
    pub stamp: Stamp,
    /// The page count of the finished file.
    pub count: u32,
}

impl NewFile {
    /// Creates an empty database in a replica's directory.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub fn create(directory: &Path) -> io::Result<Self> {
        let mut new = Self {
            file: create_temp_file(directory)?,
            unsynced_bytes: 0,
            stamp: Stamp::of_empty_database(),
            count: 1,
        };
        new.write(&Page::of_empty_database())?;
        Ok(new)
    }

    /// Receives a database that a [`View`](crate::files::view::View) on another replica has
    /// written.
    ///
    /// # Errors
    /// Returns an error if the input is truncated or corrupt, or an I/O operation fails.
    pub fn receive(directory: &Path, from: &mut dyn Read) -> io::Result<Self> {
        let mut new = Self::create(directory)?;
        new.stamp.index = u64::from_le_bytes(read(from)?);
        new.stamp.checksum = u64::from_le_bytes(read(from)?);
        new.count = u32::from_le_bytes(read(from)?);
        let mut checksum = 0_u64;
        for number in numbers(1..=new.count) {
            let page = Page::new(number, read::<PAGE_BYTES>(from)?.to_vec());
            checksum = checksum.wrapping_add(page.hash());
            new.write(&page)?;
        }
        if checksum == new.stamp.checksum {
            Ok(new)
        } else {
            Err(io::Error::other(
                "checksum mismatch in the received database",
            ))
        }
    }

    /// Writes one page.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub fn write(&mut self, page: &Page) -> io::Result<()> {
        let offset = u64::from(page.number - 1) * PAGE_BYTES as u64;
        self.file.as_file().write_all_at(&page.content, offset)?;
        self.record_write(PAGE_BYTES as u64)
    }

    /// Copies the contents of another file. On file systems such as XFS and Btrfs, the two files
    /// then share their blocks (reflink).
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub fn copy_from(&mut self, source: &Mutex<File>) -> io::Result<()> {
        let length = source.lock().metadata()?.len();
        for offset in (0..length).step_by(SYNC_INTERVAL_BYTES as usize) {
            let mut source = source.lock();
            source.seek(SeekFrom::Start(offset))?;
            let copied = io::copy(
                &mut (&*source).take(SYNC_INTERVAL_BYTES),
                self.file.as_file_mut(),
            )?;
            drop(source);
            self.record_write(copied)?;
        }
        Ok(())
    }

    fn record_write(&mut self, bytes: u64) -> io::Result<()> {
        self.unsynced_bytes += bytes;
        if self.unsynced_bytes >= SYNC_INTERVAL_BYTES {
            self.unsynced_bytes = 0;
            self.file.as_file().sync_data()?;
        }
        Ok(())
    }

    /// Writes the stamp and durably moves the file to `path`.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub fn finish(self, path: &Path) -> io::Result<()> {
        self.complete()?.sync_all()?;
        self.file.persist(path)?;
        path.parent().map_or(Ok(()), sync_dir)
    }

    /// Like [`finish`](Self::finish), but a power loss may leave the file missing or incomplete.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub fn finish_unsynced(self, path: &Path) -> io::Result<()> {
        self.complete()?;
        self.file.persist(path)?;
        Ok(())
    }

    fn complete(&self) -> io::Result<&File> {
        let file = self.file.as_file();
        file.set_len(u64::from(self.count) * PAGE_BYTES as u64)?;
        file.write_all_at(&self.stamp.to_bytes(), STAMP.start as u64)?;
        Ok(file)
    }
}

fn read<const N: usize>(from: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}
