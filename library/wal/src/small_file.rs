//! Small files that are replaced atomically. Each consists of a magic number, a format version, a
//! checksum and the content.

use std::io;
use std::path::Path;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::FORMAT_VERSION;
use crate::disk::Disk;
use crate::error::{Corruption, OpenError};

const HEADER_BYTES: usize = 16;

/// A small file that has been read but not validated. Check `is_valid` before trusting its version,
/// and use [`SmallFile::content`] to get verified content.
pub(crate) struct SmallFile {
    pub(crate) version: u32,
    /// Whether the checksum matches.
    pub(crate) is_valid: bool,
    pub(crate) content: Bytes,
}

impl SmallFile {
    /// Reads at most `max_bytes` bytes of the file at `path`, or returns `None` if it does not
    /// exist. A wrong magic number is reported as corruption, with the message `wrong_magic`.
    pub(crate) fn read(
        disk: &dyn Disk,
        path: &Path,
        magic: &[u8; 8],
        max_bytes: usize,
        wrong_magic: &str,
    ) -> Result<Option<Self>, OpenError> {
        let bytes = match disk.read_file(path, max_bytes) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other.map_err(|error| OpenError::io(path, error))?,
        };
        let mut bytes = Bytes::from(bytes);
        if bytes.len() < HEADER_BYTES || &bytes[..8] != magic {
            return Err(Corruption::new(path, 0, wrong_magic).into());
        }
        bytes.advance(8);
        let (version, checksum) = (bytes.get_u32_le(), bytes.get_u32_le());
        Ok(Some(Self {
            version,
            is_valid: crc32c::crc32c(&bytes) == checksum,
            content: bytes,
        }))
    }

    /// Returns the content if the checksum and the format version match.
    pub(crate) fn content(self, path: &Path) -> Result<Bytes, OpenError> {
        if self.version == FORMAT_VERSION && self.is_valid {
            Ok(self.content)
        } else {
            Err(Corruption::new(path, 0, "checksum mismatch").into())
        }
    }
}

/// Returns the bytes of a small file with this content.
pub(crate) fn encode_small_file(magic: &[u8; 8], content: &[u8]) -> BytesMut {
    let mut bytes = BytesMut::with_capacity(HEADER_BYTES + content.len());
    bytes.put_slice(magic);
    bytes.put_u32_le(FORMAT_VERSION);
    bytes.put_u32_le(crc32c::crc32c(content));
    bytes.put_slice(content);
    bytes
}
