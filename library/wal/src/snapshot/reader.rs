//! Reads and verifies snapshot files.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use littleraft_core::{Codec, SnapshotMeta};

use super::{
    BASE_BYTES_MAX, BUFFER_BYTES, END_MAGIC, HEADER_BYTES, MAGIC, SnapshotError, TRAILER_BYTES,
};
use crate::FORMAT_VERSION;
use crate::disk::{Disk, DiskFile};
use crate::error::Corruption;

/// A reader that verifies a snapshot's content while reading it. If the content is corrupt, the
/// read that reaches the end fails with [`io::ErrorKind::InvalidData`].
pub struct SnapshotReader {
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) path: PathBuf,
    pub(super) base: SnapshotMeta,
    pub(super) content: u64,
    pub(super) length: u64,
    pub(super) checksum: u32,
    pub(super) offset: u64,
    /// The checksum of the content up to `summed_to`.
    pub(super) running_checksum: u32,
    pub(super) summed_to: u64,
}

impl SnapshotReader {
    pub(super) fn open(
        disk: &dyn Disk,
        path: &Path,
        directory_id: u64,
    ) -> Result<Result<Self, Corruption>, SnapshotError> {
        let failed = |error| SnapshotError::io(path, error);
        let corrupt = |offset, what: &str| Ok(Err(Corruption::new(path, offset, what)));
        let file = disk.open(path).map_err(failed)?;
        let bytes = file.length().map_err(failed)?;
        let mut header = [0; HEADER_BYTES];
        let filled = file.read_at(&mut header, 0).map_err(failed)?;
        if filled < HEADER_BYTES || &header[..8] != MAGIC {
            return corrupt(0, "invalid magic number for a snapshot");
        }
        let mut header = &header[8..];
        let (version, length, checksum) = (
            header.get_u32_le(),
            header.get_u32_le(),
            header.get_u32_le(),
        );
        let frame = (HEADER_BYTES + TRAILER_BYTES) as u64;
        if length as usize > BASE_BYTES_MAX || u64::from(length) + frame > bytes {
            return corrupt(0, "invalid header length");
        }
        let mut label = vec![0; length as usize];
        let filled = file
            .read_at(&mut label, HEADER_BYTES as u64)
            .map_err(failed)?;
        if filled < label.len() || crc32c::crc32c(&label) != checksum {
            return corrupt(HEADER_BYTES as u64, "header checksum mismatch");
        }
        // The version is not covered by a checksum. Corruption is still detected, because the
        // version must match the version in the identity file, and that file has already been read.
        if version != FORMAT_VERSION {
            return corrupt(
                8,
                "the format version differs from that of the data directory",
            );
        }
        let mut label = Bytes::from(label);
        let (Ok(recorded), Ok(base)) = (u64::decode(&mut label), SnapshotMeta::from_bytes(label))
        else {
            return corrupt(HEADER_BYTES as u64, "invalid header");
        };
        if recorded != directory_id {
            let (file, given) = (path.to_path_buf(), directory_id);
            return Err(SnapshotError::DirectoryMismatch {
                file,
                recorded,
                given,
            });
        }
        let mut trailer = [0; TRAILER_BYTES];
        let place = bytes - TRAILER_BYTES as u64;
        file.read_at(&mut trailer, place).map_err(failed)?;
        let sum = crc32c::crc32c(&trailer[..TRAILER_BYTES - 4]);
        let mut trailer = &trailer[..];
        let magic = trailer.get_u32_le();
        let (content_length, content_sum) = (trailer.get_u64_le(), trailer.get_u32_le());
        let content = HEADER_BYTES as u64 + u64::from(length);
        let fits = content.checked_add(content_length) == Some(place);
        if magic != END_MAGIC || trailer.get_u32_le() != sum || !fits {
            return corrupt(place, "invalid snapshot trailer");
        }
        Ok(Ok(Self {
            file,
            path: path.to_path_buf(),
            base,
            content,
            length: content_length,
            checksum: content_sum,
            offset: 0,
            running_checksum: 0,
            summed_to: 0,
        }))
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
    pub(super) fn check(&mut self) -> Result<Result<(), Corruption>, SnapshotError> {
        let mut buffer = vec![0; BUFFER_BYTES];
        let checked = loop {
            match self.read(&mut buffer) {
                Ok(0) => break Ok(()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    break Err(Corruption::new(
                        &self.path,
                        self.content,
                        "checksum mismatch",
                    ));
                }
                Err(error) => return Err(SnapshotError::io(&self.path, error)),
            }
        };
        self.rewind();
        Ok(checked)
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
            let what = format!("snapshot {} is corrupt", self.path.display());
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
