//! The manifest, which lists the segments that must exist and the position up to which they are
//! synced. The file has two slots that are overwritten alternately, so it can be updated even on a
//! full disk.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::FORMAT_VERSION;
use crate::disk::{Disk, DiskFile};
use crate::error::{Corruption, OpenError};
use crate::identity::other_format;

const NAME: &str = "manifest";
const MAGIC: &[u8; 8] = b"LRMANIF\n";
const SLOT_BYTES: usize = 4096;
const USED_BYTES: usize = 72;
/// The limit for generation and segment numbers. No real log reaches it, so a larger number
/// indicates corruption.
const PLAUSIBLE_MAX: u64 = 1 << 62;

/// A byte position in the log. Positions are ordered by segment, then by offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogOffset {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
}

/// The data that must exist. Invariant: `first <= last`, and `first`, `last` and `synced` never
/// decrease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentList {
    /// The oldest segment.
    pub(crate) first: u64,
    /// The newest segment. It is the only one that may be preallocated but still unused.
    pub(crate) last: u64,
    /// The length of the newest segment. It is recorded here because that segment may not have a
    /// header yet.
    pub(crate) last_bytes: u64,
    /// The end of the log at the last checkpoint. All batches before it were synced.
    pub(crate) synced: LogOffset,
}

pub(crate) struct Manifest {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    directory_id: u64,
    /// The number of changes so far. A change is written into slot `generation % 2`.
    generation: u64,
    listed: SegmentList,
}

impl Manifest {
    pub(crate) fn create(
        disk: &dyn Disk,
        dir: &Path,
        directory_id: u64,
        listed: SegmentList,
    ) -> io::Result<Self> {
        let mut bytes = vec![0; 2 * SLOT_BYTES];
        bytes[..USED_BYTES].copy_from_slice(&slot(directory_id, 0, listed));
        disk.replace_file(&dir.join(NAME), &bytes)?;
        let path = dir.join(NAME);
        Ok(Self {
            file: disk.open(&path)?,
            path,
            directory_id,
            generation: 0,
            listed,
        })
    }

    /// Loads the newest valid slot. The other slot may hold a torn update, which is safe to ignore
    /// because that update never completed.
    pub(crate) fn load(disk: &dyn Disk, dir: &Path, directory_id: u64) -> Result<Self, OpenError> {
        let path = dir.join(NAME);
        let bytes = match disk.read_file(&path, 2 * SLOT_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Corruption::new(path, 0, "the file is missing").into());
            }
            other => other.map_err(|error| OpenError::io(&path, error))?,
        };
        let mut newest: Option<(u64, SegmentList)> = None;
        for begin in [0, SLOT_BYTES] {
            let Some(bytes) = bytes.get(begin..begin + USED_BYTES) else {
                continue;
            };
            let found =
                parse(bytes, directory_id).map_err(|version| other_format(&path, version))?;
            newest = [newest, found]
                .into_iter()
                .flatten()
                .max_by_key(|slot| slot.0);
        }
        let Some((generation, listed)) = newest else {
            return Err(
                Corruption::new(path, 0, "neither of the manifest's two slots is valid").into(),
            );
        };
        let file = disk
            .open(&path)
            .map_err(|error| OpenError::io(&path, error))?;
        Ok(Self {
            file,
            path,
            directory_id,
            generation,
            listed,
        })
    }

    pub(crate) fn listed(&self) -> SegmentList {
        self.listed
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn file(&self) -> &Arc<dyn DiskFile> {
        &self.file
    }

    /// Durably updates the manifest. After an error, the log must be closed, because it is unknown
    /// which version is on disk.
    pub(crate) fn change(&mut self, listed: SegmentList) -> io::Result<()> {
        assert!(
            listed.first >= self.listed.first
                && listed.last >= self.listed.last
                && listed.synced >= self.listed.synced,
            "the manifest moved backwards from {:?} to {listed:?}",
            self.listed
        );
        self.generation += 1;
        self.listed = listed;
        self.write()
    }

    /// Rewrites and syncs the loaded manifest, because a killed process may have left the manifest
    /// in the page cache without syncing it.
    pub(crate) fn write_again(&self) -> io::Result<()> {
        self.write()
    }

    fn write(&self) -> io::Result<()> {
        let offset = (self.generation % 2) * SLOT_BYTES as u64;
        let slot = slot(self.directory_id, self.generation, self.listed);
        self.file.write_at(&slot, offset)?;
        self.file.sync_data()
    }
}

fn slot(directory_id: u64, generation: u64, listed: SegmentList) -> BytesMut {
    let mut body = BytesMut::with_capacity(USED_BYTES);
    body.put_u64_le(directory_id);
    body.put_u64_le(generation);
    body.put_u64_le(listed.first);
    body.put_u64_le(listed.last);
    body.put_u64_le(listed.last_bytes);
    body.put_u64_le(listed.synced.segment);
    body.put_u64_le(listed.synced.offset);
    let mut bytes = BytesMut::with_capacity(USED_BYTES);
    bytes.put_slice(MAGIC);
    bytes.put_u32_le(FORMAT_VERSION);
    bytes.put_u32_le(crc32c::crc32c(&body));
    bytes.put_slice(&body);
    bytes
}

/// Parses a slot into its generation and contents. Returns `None` if the slot is invalid. If the
/// slot has a newer format version than this binary supports, returns that version as the error.
fn parse(bytes: &[u8], directory_id: u64) -> Result<Option<(u64, SegmentList)>, u32> {
    let mut bytes = Bytes::copy_from_slice(bytes);
    if &bytes[..8] != MAGIC {
        return Ok(None);
    }
    bytes.advance(8);
    let (version, checksum) = (bytes.get_u32_le(), bytes.get_u32_le());
    let valid = crc32c::crc32c(&bytes) == checksum && bytes.get_u64_le() == directory_id;
    if version > FORMAT_VERSION && valid {
        return Err(version);
    }
    let generation = bytes.get_u64_le();
    let listed = SegmentList {
        first: bytes.get_u64_le(),
        last: bytes.get_u64_le(),
        last_bytes: bytes.get_u64_le(),
        synced: LogOffset {
            segment: bytes.get_u64_le(),
            offset: bytes.get_u64_le(),
        },
    };
    let is_plausible = listed.first <= listed.last && generation.max(listed.last) < PLAUSIBLE_MAX;
    let sound = valid && version == FORMAT_VERSION && is_plausible;
    Ok(sound.then_some((generation, listed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_with_implausible_numbers_is_invalid() {
        let few = SegmentList {
            first: 1,
            last: 2,
            last_bytes: 4096,
            synced: LogOffset::default(),
        };
        let many = SegmentList {
            last: u64::MAX,
            ..few
        };
        assert_eq!(parse(&slot(7, 3, few), 7), Ok(Some((3, few))));
        assert_eq!(parse(&slot(7, u64::MAX, few), 7), Ok(None));
        assert_eq!(parse(&slot(7, 3, many), 7), Ok(None));
    }
}
