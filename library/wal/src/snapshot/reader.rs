//! Reads and verifies snapshot files.

use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use littleraft_core::SnapshotMeta;

use super::{BUFFER_BYTES, LABEL_BYTES_MAX, Label, Trailer};
use crate::error::{Corruption, Error};
use crate::fs::{File, IoError};
use crate::record::Record;

/// A reader that verifies a snapshot's content while reading it. If the content is corrupt, the
/// read that reaches the end fails with [`io::ErrorKind::InvalidData`].
pub struct SnapshotReader {
    pub(super) file: File,
    pub(super) base: SnapshotMeta,
    pub(super) content: u64,
    pub(super) length: u64,
    pub(super) checksum: u32,
    pub(super) offset: u64,
    /// The checksum of the content up to `summed_to`.
    pub(super) running_checksum: u32,
    pub(super) summed_to: u64,
}

littleraft_core::impl_debug!(SnapshotReader { file, base });

impl SnapshotReader {
    pub(super) fn new(file: File, directory_id: u64) -> Result<Self, Error> {
        let corrupt = |offset, what: String| Corruption::new(file.path(), offset, what);
        let end = file.length()?.saturating_sub(Trailer::PADDED_BYTES as u64);
        let trailer = Trailer::from_record(&file.read_vec(end, Trailer::PADDED_BYTES)?)
            .map_err(|error| corrupt(end, format!("invalid snapshot trailer: {error}")))?;
        let content = end.saturating_sub(trailer.length);
        let label = Label::from_record(&file.read_vec(0, content.min(LABEL_BYTES_MAX) as usize)?)
            .map_err(|error| corrupt(0, format!("invalid snapshot header: {error}")))?;
        if label.directory_id != directory_id {
            return Err(Error::ForeignSnapshot {
                file: file.path().to_path_buf(),
                recorded: label.directory_id,
                given: directory_id,
            });
        }
        Ok(Self {
            file,
            base: label.base,
            content,
            length: trailer.length,
            checksum: trailer.checksum,
            offset: 0,
            running_checksum: 0,
            summed_to: 0,
        })
    }

    /// Returns the snapshot metadata.
    pub fn base(&self) -> &SnapshotMeta {
        &self.base
    }

    /// Returns the size of the content in bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns at most `max_bytes` bytes of content, starting at `offset`. The last chunk ends at
    /// [`SnapshotReader::length`]. If chunks are read in order, reading the last one fails if the
    /// content is corrupt.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error or a checksum mismatch.
    pub fn chunk(&mut self, offset: u64, max_bytes: usize) -> io::Result<Bytes> {
        let left = self.length.saturating_sub(offset);
        let mut bytes = vec![0; (max_bytes as u64).min(left) as usize];
        if offset == 0 {
            self.rewind();
        }
        if offset == self.offset {
            self.read_exact(&mut bytes)?;
        } else {
            let place = self.content.saturating_add(offset);
            let filled = self.file.read_at(&mut bytes, place)?;
            bytes.truncate(filled);
        }
        Ok(Bytes::from(bytes))
    }

    fn rewind(&mut self) {
        (self.offset, self.running_checksum, self.summed_to) = (0, 0, 0);
    }

    /// Verifies the whole content, and rewinds to its start.
    pub(super) fn check(&mut self) -> Result<(), Error> {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            match self.read(&mut buffer) {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    let path = self.file.path();
                    return Err(Corruption::new(path, self.content, "checksum mismatch").into());
                }
                Err(source) => {
                    let path = self.file.path().to_path_buf();
                    return Err(IoError { path, source }.into());
                }
            }
        }
        self.rewind();
        Ok(())
    }
}

impl Read for SnapshotReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.length.saturating_sub(self.offset);
        let wanted = (buffer.len() as u64).min(left) as usize;
        let buffer = &mut buffer[..wanted];
        let count = self.file.read_at(buffer, self.content + self.offset)?;
        if self.summed_to == self.offset {
            self.running_checksum = crc32c::crc32c_append(self.running_checksum, &buffer[..count]);
            self.summed_to += count as u64;
        }
        self.offset += count as u64;
        let is_wrong = self.summed_to == self.length && self.running_checksum != self.checksum;
        if is_wrong || count < wanted {
            let what = format!("snapshot {} is corrupt", self.file.path().display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        Ok(count)
    }
}

/// Seeking anywhere except to the start disables verification.
impl Seek for SnapshotReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let at = match to {
            SeekFrom::Start(at) => Some(at),
            SeekFrom::End(by) => self.length.checked_add_signed(by),
            SeekFrom::Current(by) => self.offset.checked_add_signed(by),
        };
        let at = at.filter(|at| *at <= self.length);
        let at = at.ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                "seek position is outside the snapshot",
            )
        })?;
        match at {
            0 => self.rewind(),
            _ => self.offset = at,
        }
        Ok(at)
    }
}
