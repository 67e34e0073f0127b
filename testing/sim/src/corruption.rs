//! Corruption of stored data.

use std::path::{Path, PathBuf};

use littleraft_testing::internal::disk::{SECTOR_BYTES, SimDisk};
use littleraft_testing::internal::random::Random;

use crate::host::group::HOST_DIR;

/// A kind of corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Corruption {
    /// A bit is flipped.
    Bit,
    /// A sector is zeroed.
    Zeros,
    /// A sector is overwritten with random bytes.
    Garbage,
    /// A file is deleted.
    Gone,
    /// A file is truncated.
    Truncated,
    /// A file is zeroed from some offset to its end.
    ZeroedTail,
}

impl Corruption {
    pub(crate) const ALL: [Self; 6] =
        [Self::Bit, Self::Zeros, Self::Garbage, Self::Gone, Self::Truncated, Self::ZeroedTail];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Bit => "bit flipped",
            Self::Zeros => "sector zeroed",
            Self::Garbage => "sector overwritten with random bytes",
            Self::Gone => "file deleted",
            Self::Truncated => "file truncated",
            Self::ZeroedTail => "file tail zeroed",
        }
    }

    /// Corrupts a part of the file that contains data, and returns the offset of the corruption.
    /// Returns `None` if the file has no such part.
    pub(crate) fn inject(self, disk: &SimDisk, path: &Path, random: &mut Random) -> Option<usize> {
        if self == Self::Gone {
            disk.delete(path);
            return Some(0);
        }
        disk.change(path, |bytes| {
            let start = used_sector(bytes, random)?;
            let end = (start + SECTOR_BYTES).min(bytes.len());
            let at = start + random.below((end - start) as u64) as usize;
            match self {
                Self::Bit => bytes[at] ^= 1 << random.below(8),
                Self::Zeros => bytes[start..end].fill(0),
                Self::Truncated => bytes.truncate(at),
                Self::ZeroedTail => bytes[at..].fill(0),
                Self::Garbage => bytes[start..end].fill_with(|| random.next() as u8),
                Self::Gone => unreachable!("a deleted file should not be modified"),
            }
            let is_sector = matches!(self, Self::Zeros | Self::Garbage);
            Some(if is_sector { start } else { at })
        })
    }
}

/// Returns all files but the journal, whose end looks like a torn write until its next checkpoint.
pub(crate) fn replica_files(disk: &SimDisk) -> Vec<PathBuf> {
    disk.paths().into_iter().filter(|path| !path.starts_with(HOST_DIR)).collect()
}

fn used_sector(bytes: &[u8], random: &mut Random) -> Option<usize> {
    let is_used = |start: &usize| {
        let end = (start + SECTOR_BYTES).min(bytes.len());
        bytes[*start..end].iter().any(|byte| *byte != 0)
    };
    let used: Vec<usize> = (0..bytes.len()).step_by(SECTOR_BYTES).filter(is_used).collect();
    (!used.is_empty()).then(|| random.pick(&used))
}
