//! The identity file, which records the replica and the cluster that own a data directory.
//!
//! It is written before the other files of a new directory, and marked as complete after them.

use std::io;
use std::path::Path;

use littleraft_core::{Codec, Identity};

use crate::FORMAT_VERSION;
use crate::disk::Disk;
use crate::error::{Corruption, OpenError};
use crate::segment::segment_number;
use crate::small_file::{SmallFile, encode_small_file};

const NAME: &str = "identity";
const MAGIC: &[u8; 8] = b"LRIDENT\n";
const BYTES_MAX: usize = 1 << 10;

/// Reads the recorded identity, and whether the directory's creation was completed. Returns `None`
/// if the directory has neither an identity nor a log.
pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<(Identity, bool)>, OpenError> {
    let path = dir.join(NAME);
    let wrong_magic = "invalid magic number for an identity file";
    let Some(file) = SmallFile::read(disk, &path, MAGIC, BYTES_MAX, wrong_magic)? else {
        if has_log(disk, dir)? {
            let what = "the file is missing, but a log exists";
            return Err(Corruption::new(&path, 0, what).into());
        }
        return Ok(None);
    };
    // Format version 0 never existed, so a version of 0 means that the file was overwritten with
    // zeros.
    if file.version != FORMAT_VERSION && file.version != 0 {
        return Err(other_format(&path, file.version));
    }
    match Codec::from_bytes(file.content(&path)?) {
        Ok(identity) => Ok(Some(identity)),
        Err(error) => Err(Corruption::new(&path, 0, error.to_string()).into()),
    }
}

fn has_log(disk: &dyn Disk, dir: &Path) -> Result<bool, OpenError> {
    let is_log = |name: &String| name == "manifest" || segment_number(name).is_some();
    match disk.list(dir) {
        Ok(names) => Ok(names.iter().any(is_log)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(OpenError::io(dir, error)),
    }
}

pub(crate) fn other_format(path: &Path, found: u32) -> OpenError {
    OpenError::FormatMismatch {
        path: path.to_path_buf(),
        found,
        known: FORMAT_VERSION,
    }
}

/// Durably replaces the directory's identity.
pub(crate) fn store(disk: &dyn Disk, dir: &Path, identity: &Identity) -> Result<(), OpenError> {
    write(disk, dir, identity, true)
}

/// Records that the directory is being created, which starts over after a crash.
pub(crate) fn begin(disk: &dyn Disk, dir: &Path, identity: &Identity) -> Result<(), OpenError> {
    write(disk, dir, identity, false)
}

fn write(
    disk: &dyn Disk,
    dir: &Path,
    identity: &Identity,
    is_complete: bool,
) -> Result<(), OpenError> {
    let bytes = encode_small_file(MAGIC, &(*identity, is_complete).to_bytes());
    disk.replace_file(&dir.join(NAME), &bytes)
        .map_err(|error| OpenError::io(&dir.join(NAME), error))
}
