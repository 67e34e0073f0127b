//! The identity file, which has the directory's format version and id. Its replica id and cluster
//! id are a copy of those in the log's newest batch, for use when the log is corrupt or not read.
//!
//! It is written before the other files of a new directory, and marked as complete after them.

use std::io;
use std::path::{Path, PathBuf};

use littleraft_core::Identity;
use minicbor::{Decode, Encode};

use crate::FORMAT_VERSION;
use crate::disk::Disk;
use crate::error::{Corruption, OpenError};
use crate::record::{InvalidRecord, Record};
use crate::segment::segment_number;

const BYTES_MAX: usize = 1 << 10;

#[derive(Encode, Decode)]
struct IdentityFile {
    #[n(0)]
    identity: Identity,
    /// Whether the directory's other files have been created.
    #[n(1)]
    is_complete: bool,
}

impl Record for IdentityFile {
    const KIND: &[u8; 8] = b"LRIDENT\n";
}

pub(crate) fn path(dir: &Path) -> PathBuf {
    dir.join("identity")
}

/// Reads the identity. Returns `None` if the directory is new, or if its creation was interrupted.
pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Identity>, OpenError> {
    let path = path(dir);
    let bytes = match disk.read_file(&path, BYTES_MAX) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(OpenError::io(&path, error));
        }
        Err(_) if has_log(disk, dir)? => {
            return Err(Corruption::new(path, 0, "the file is missing, but a log exists").into());
        }
        Err(_) => return Ok(None),
    };
    match IdentityFile::from_record(&bytes) {
        Ok(file) => Ok(file.is_complete.then_some(file.identity)),
        // Version 0 never existed, so it means that the file was overwritten with zeros.
        Err(InvalidRecord::Version(found @ 1..)) => Err(OpenError::FormatMismatch {
            path,
            found,
            known: FORMAT_VERSION,
        }),
        Err(error) => Err(Corruption::new(path, 0, error.to_string()).into()),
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

/// Durably replaces the file.
pub(crate) fn store(disk: &dyn Disk, dir: &Path, identity: &Identity) -> io::Result<()> {
    write(disk, dir, *identity, true)
}

/// Records that the directory is being created, which starts over after a crash.
pub(crate) fn begin(disk: &dyn Disk, dir: &Path, identity: &Identity) -> io::Result<()> {
    write(disk, dir, *identity, false)
}

fn write(disk: &dyn Disk, dir: &Path, identity: Identity, is_complete: bool) -> io::Result<()> {
    let file = IdentityFile {
        identity,
        is_complete,
    };
    disk.replace_file(&path(dir), &file.to_record())
}
