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
    base: SnapshotMeta,
    content_offset: u64,
    length: u64,
    checksum: u32,
    offset: u64,
    /// The checksum of the first `checksummed_bytes` of the content.
    running_checksum: u32,
    checksummed_bytes: u64,
}

littleraft_core::impl_debug!(SnapshotReader { file, base });

impl SnapshotReader {
    pub(super) fn new(file: File, directory_id: u64) -> Result<Self, Error> {
        let end = file.length()?.saturating_sub(Trailer::PADDED_BYTES as u64);
        let trailer = Trailer::read(&file.read_vec(end, Trailer::PADDED_BYTES)?, file.path(), end)?;
        let content_offset = end.saturating_sub(trailer.length);
        let label_bytes = file.read_vec(0, content_offset.min(LABEL_BYTES_MAX) as usize)?;
        let label = Label::read(&label_bytes, file.path(), 0)?;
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
            content_offset,
            length: trailer.length,
            checksum: trailer.checksum,
            offset: 0,
            running_checksum: 0,
            checksummed_bytes: 0,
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
        let remaining = self.length.saturating_sub(offset);
        let mut bytes = vec![0; (max_bytes as u64).min(remaining) as usize];
        if offset == 0 {
            self.rewind();
        }
        if offset == self.offset {
            self.read_exact(&mut bytes)?;
        } else {
            let file_offset = self.content_offset.saturating_add(offset);
            let filled = self.file.read_at(&mut bytes, file_offset)?;
            bytes.truncate(filled);
        }
        Ok(Bytes::from(bytes))
    }

    fn rewind(&mut self) {
        self.offset = 0;
        self.running_checksum = 0;
        self.checksummed_bytes = 0;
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
                    return Err(
                        Corruption::new(path, self.content_offset, "checksum mismatch").into()
                    );
                }
                Err(source) => {
                    let path = self.file.path().to_path_buf();
                    return Err(IoError { operation: "read", path, source }.into());
                }
            }
        }
        self.rewind();
        Ok(())
    }
}

impl Read for SnapshotReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let remaining = self.length.saturating_sub(self.offset);
        let wanted = (buffer.len() as u64).min(remaining) as usize;
        let buffer = &mut buffer[..wanted];
        let count = self.file.read_at(buffer, self.content_offset + self.offset)?;
        if self.checksummed_bytes == self.offset {
            self.running_checksum = crc32c::crc32c_append(self.running_checksum, &buffer[..count]);
            self.checksummed_bytes += count as u64;
        }
        self.offset += count as u64;
        let is_corrupt =
            self.checksummed_bytes == self.length && self.running_checksum != self.checksum;
        if is_corrupt || count < wanted {
            let reason = format!("snapshot {} is corrupt", self.file.path().display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(count)
    }
}

/// Seeking anywhere except to the start disables verification.
impl Seek for SnapshotReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let offset = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(delta) => self.length.checked_add_signed(delta),
            SeekFrom::Current(delta) => self.offset.checked_add_signed(delta),
        };
        let offset = offset.filter(|offset| *offset <= self.length);
        let offset = offset.ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidInput, "seek position is outside the snapshot")
        })?;
        match offset {
            0 => self.rewind(),
            _ => self.offset = offset,
        }
        Ok(offset)
    }
}
