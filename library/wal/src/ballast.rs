//! The ballast, a file whose deletion lets the log open on a full disk.
//!
//! Opening rewrites the end of the log, for which a copy-on-write file system, such as btrfs or
//! ZFS, needs free space. The log accepts no commands until the ballast exists again, because they
//! would take the space that the next start needs.

use std::sync::atomic::Ordering;

use crate::error::Error;
use crate::fs::{Dir, IoError, if_exists};
use crate::maintenance::Shared;

const NAME: &str = "wal.ballast";
/// Multiples of this odd number have no pattern that a compressor finds.
const NOISE: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the contents of a file that only occupies space. Zeros would take none on a file system
/// with compression.
pub fn noise(bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    for (word, number) in noise.as_chunks_mut().0.iter_mut().zip(1u64..) {
        *word = number.wrapping_mul(NOISE).to_le_bytes();
    }
    noise
}

pub(crate) fn delete_ballast(dir: Dir<'_>) -> Result<(), IoError> {
    if_exists(dir.remove_file(NAME))?;
    dir.sync()
}

impl Shared {
    /// Creates the ballast if it is missing, and if as much space remains free.
    pub(crate) fn restore_ballast(&self) -> Result<(), Error> {
        if self.has_ballast.load(Ordering::Relaxed) {
            return Ok(());
        }
        match self.find_or_create_ballast() {
            Ok(exists) => self.has_ballast.store(exists, Ordering::Relaxed),
            Err(error) if error.is_full() => delete_ballast(self.dir())?,
            Err(error) if error.is_out_of_files() => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn find_or_create_ballast(&self) -> Result<bool, IoError> {
        let bytes = self.options.ballast_bytes;
        if let Some(file) = if_exists(self.dir().open_file(NAME))?
            && file.length()? >= bytes
        {
            return Ok(true);
        }
        if self.disk.free_bytes(&self.dir).is_some_and(|free| free < 2 * bytes) {
            return Ok(false);
        }
        let file = self.dir().create_file(NAME)?;
        file.write_at(&noise(bytes as usize), 0)?;
        file.sync_data()?;
        Ok(true)
    }
}
