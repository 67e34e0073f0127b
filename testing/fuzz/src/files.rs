//! Edits the files of a data directory. `library/wal/FORMAT.md` describes their records.

use std::path::{Path, PathBuf};

use littleraft_core::Codec;
use littleraft_wal::{Disk, MemoryDisk};

use crate::corruption::u32_at;

const VERSION: usize = 8;
const CHECKSUM: usize = 12;
const LENGTH: usize = 16;
const VALUE: usize = 20;

/// Passes the path and the content of one file in `dir` to `edit`, and stores the result. The
/// `index` selects the file, and wraps around.
///
/// # Panics
///
/// Panics if `dir` is missing or empty.
pub fn edit_file(disk: &MemoryDisk, dir: &Path, index: u8, edit: impl FnOnce(&Path, &mut Vec<u8>)) {
    let paths = paths(disk, dir);
    let path = &paths[usize::from(index) % paths.len()];
    let mut bytes = read(disk, path);
    edit(path, &mut bytes);
    disk.replace_file(path, &bytes).expect("write should succeed");
}

/// Returns the total size of the files in `dir`, in bytes.
///
/// # Panics
///
/// Panics if `dir` is missing.
pub fn total_bytes(disk: &MemoryDisk, dir: &Path) -> usize {
    let paths = paths(disk, dir);
    paths.iter().map(|path| read(disk, path).len()).sum()
}

fn paths(disk: &MemoryDisk, dir: &Path) -> Vec<PathBuf> {
    let names = disk.list(dir).expect("directory should exist");
    names.iter().map(|name| dir.join(name)).collect()
}

fn read(disk: &MemoryDisk, path: &Path) -> Vec<u8> {
    disk.read_file(path, usize::MAX).expect("file should exist")
}

/// Returns the size of the record at the start of `bytes`.
pub fn record_bytes(bytes: &[u8]) -> usize {
    VALUE + u32_at(bytes, LENGTH) as usize
}

/// Recomputes the checksum of the record at the start of `bytes`, if there is one.
pub fn forge_record(bytes: &mut [u8]) {
    if bytes.starts_with(b"LR")
        && let Some(covered) = bytes.get(LENGTH..record_bytes(bytes))
    {
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&bytes[VERSION..CHECKSUM]), covered);
        bytes[CHECKSUM..LENGTH].copy_from_slice(&checksum.to_le_bytes());
    }
}

/// Returns the value of the record at the start of `bytes`, without verifying its checksum.
pub fn read_record<T: Codec>(bytes: &[u8]) -> Option<T> {
    let value = bytes.get(VALUE..record_bytes(bytes))?;
    T::decode(&mut value.to_vec().into()).ok()
}

/// Replaces the value of the record at the start of `bytes`, if the new one fits.
pub fn write_record(bytes: &mut [u8], value: &impl Codec) {
    let encoded = value.to_bytes();
    let end = record_bytes(bytes).min(VALUE + encoded.len());
    if let Some(field) = bytes.get_mut(VALUE..end)
        && field.len() == encoded.len()
    {
        field.copy_from_slice(&encoded);
    }
    forge_record(bytes);
}
