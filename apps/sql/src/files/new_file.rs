//! A database's file that is written page by page, before SQLite sees it.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Mutex;

use tempfile::NamedTempFile;

use crate::files::directory::{create_unfinished, flush_names};
use crate::files::pages::{PAGE_BYTES, Page, STAMP, Stamp, numbers};
use crate::files::turns::lock;

/// The file is flushed after so many bytes. One large flush would hold up those of the replica's log.
const STEP_BYTES: u64 = 4 << 20;

/// A file that is removed when it is dropped.
pub struct NewFile {
    file: NamedTempFile,
    unflushed_bytes: u64,
    /// The stamp that it will have.
    pub stamp: Stamp,
    /// The number of pages that it will have.
    pub count: u32,
}

impl NewFile {
    /// Creates an empty database in a replica's directory.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn create(directory: &Path) -> io::Result<Self> {
        let mut new = Self {
            file: create_unfinished(directory)?,
            unflushed_bytes: 0,
            stamp: Stamp::of_empty_database(),
            count: 1,
        };
        new.write(&Page::of_empty_database())?;
        Ok(new)
    }

    /// Reads what a [`View`](crate::files::view::View) has written on another replica.
    ///
    /// # Errors
    /// If that is cut off or damaged, and those of the disk.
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
        match checksum == new.stamp.checksum {
            true => Ok(new),
            false => Err(io::Error::other("the copy's checksum is wrong")),
        }
    }

    /// Writes one page.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn write(&mut self, page: &Page) -> io::Result<()> {
        let offset = u64::from(page.number - 1) * PAGE_BYTES as u64;
        self.file.as_file().write_all_at(&page.content, offset)?;
        self.has_written(PAGE_BYTES as u64)
    }

    /// Copies all bytes of another file. On file systems such as XFS and Btrfs, both then share their blocks (reflink).
    ///
    /// # Errors
    /// Those of the disk.
    pub fn copy_from(&mut self, source: &Mutex<File>) -> io::Result<()> {
        let length = lock(source).metadata()?.len();
        for offset in (0..length).step_by(STEP_BYTES as usize) {
            let mut source = lock(source);
            source.seek(SeekFrom::Start(offset))?;
            let copied = io::copy(&mut (&*source).take(STEP_BYTES), self.file.as_file_mut())?;
            drop(source);
            self.has_written(copied)?;
        }
        Ok(())
    }

    fn has_written(&mut self, bytes: u64) -> io::Result<()> {
        self.unflushed_bytes += bytes;
        if self.unflushed_bytes >= STEP_BYTES {
            self.unflushed_bytes = 0;
            self.file.as_file().sync_data()?;
        }
        Ok(())
    }

    /// Gives the file its stamp and its name, durably.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn finish(self, path: &Path) -> io::Result<()> {
        let file = self.file.as_file();
        file.set_len(u64::from(self.count) * PAGE_BYTES as u64)?;
        file.write_all_at(&self.stamp.to_bytes(), STAMP.start as u64)?;
        file.sync_all()?;
        self.file.persist(path)?;
        path.parent().map_or(Ok(()), flush_names)
    }
}

fn read<const N: usize>(from: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}
