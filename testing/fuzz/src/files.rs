//! Edits the files of a data directory. `library/wal/FORMAT.md` describes their records.

use std::path::{Path, PathBuf};

use littleraft_core::{Codec, Identity};
use littleraft_wal::{Disk, MemoryDisk};

use crate::corruption::{Corruption, u32_at};

const VERSION: usize = 8;
const CHECKSUM: usize = 12;
const LENGTH: usize = 16;
const VALUE: usize = 20;
/// The size of a segment header, and of a batch header.
const HEADER_BYTES: usize = 96;
const BATCH_ALIGNMENT: usize = 16;
const MANIFEST_SLOT_BYTES: usize = 4096;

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
fn read_record<T: Codec>(bytes: &[u8]) -> Option<T> {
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

/// Applies a corruption to a segment, a manifest or an identity file.
pub fn corrupt_log_file(path: &Path, bytes: &mut Vec<u8>, corruption: &Corruption) {
    if path.extension().is_some_and(|extension| extension == "wal") {
        corruption.apply(bytes, forge_segment);
    } else {
        corruption.apply(bytes, |bytes| {
            bytes.chunks_mut(MANIFEST_SLOT_BYTES).for_each(forge_record);
        });
    }
}

/// Recomputes the checksums of a segment's headers, and chains each batch to its predecessor.
fn forge_segment(segment: &mut [u8]) {
    type BatchHeader = (Identity, u64, (u64, u32), u32, u32);

    forge_record(segment);
    let mut offset = HEADER_BYTES;
    let mut previous = None;
    let mut first_number = None;
    while let Some(batch) = segment.get_mut(offset..)
        && let Some((identity, number, (next, chain), length, _)) =
            read_record::<BatchHeader>(batch)
        // A recycled file may continue with stale batches of another segment.
        && number == *first_number.get_or_insert(number)
        && let Some(body) = batch.get(HEADER_BYTES..HEADER_BYTES + length as usize)
    {
        let chain = previous.unwrap_or(chain);
        let checksum = crc32c::crc32c_append(chain, body);
        offset += (HEADER_BYTES + body.len()).next_multiple_of(BATCH_ALIGNMENT);
        write_record(batch, &(identity, number, (next, chain), length, checksum));
        previous = Some(checksum);
    }
}
