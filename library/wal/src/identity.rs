//! The identity file, which has the directory's format version and id. Its replica id and cluster
//! id are a copy of those in the log's newest batch, for use when the log is corrupt or not read.
//!
//! It is written before the other files of a new directory, and marked as complete after them.

use littleraft_core::Identity;
use minicbor::{Decode, Encode};

use crate::error::{Corruption, Error};
use crate::fs::{Dir, IoError, if_exists};
use crate::record::{InvalidRecord, Record};
use crate::segment::segment_number;
use crate::{FORMAT_VERSION, manifest};

pub(crate) const NAME: &str = "identity";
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

/// Reads the identity. Returns `None` if the directory is new, or if its creation was interrupted.
pub(crate) fn load(dir: Dir<'_>) -> Result<Option<Identity>, Error> {
    let path = dir.join(NAME);
    let Some(bytes) = if_exists(dir.read_file(NAME, BYTES_MAX))? else {
        if has_log(dir)? {
            return Err(Corruption::new(path, 0, "the file is missing, but a log exists").into());
        }
        return Ok(None);
    };
    match IdentityFile::from_record(&bytes) {
        Ok(file) => Ok(file.is_complete.then_some(file.identity)),
        // Version 0 never existed, so it means that the file was overwritten with zeros.
        Err(InvalidRecord::Version(found @ 1..)) => {
            Err(Error::FormatMismatch { path, found, known: FORMAT_VERSION })
        }
        Err(error) => Err(error.at(&path, 0)),
    }
}

fn has_log(dir: Dir<'_>) -> Result<bool, IoError> {
    let is_log = |name: &String| name == manifest::NAME || segment_number(name).is_some();
    Ok(if_exists(dir.list())?.is_some_and(|names| names.iter().any(is_log)))
}

/// Returns whether [`store`] would write what the file already has.
pub(crate) fn is_stored(dir: Dir<'_>, identity: &Identity) -> Result<bool, IoError> {
    let file = IdentityFile { identity: *identity, is_complete: true };
    Ok(dir.read_file(NAME, BYTES_MAX)? == file.to_record())
}

/// Durably replaces the file.
pub(crate) fn store(dir: Dir<'_>, identity: &Identity) -> Result<(), IoError> {
    write(dir, *identity, true)
}

/// Records that the directory is being created, which starts over after a crash.
pub(crate) fn mark_incomplete(dir: Dir<'_>, identity: &Identity) -> Result<(), IoError> {
    write(dir, *identity, false)
}

fn write(dir: Dir<'_>, identity: Identity, is_complete: bool) -> Result<(), IoError> {
    let file = IdentityFile { identity, is_complete };
    dir.replace_file(NAME, &file.to_record())
}
