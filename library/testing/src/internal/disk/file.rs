//! The content of a simulated file, and the part of it that survives a power failure.

use std::collections::BTreeSet;
use std::mem;

use super::SECTOR_BYTES;
use crate::internal::random::{Random, mix};

/// A file, with its content in the page cache and on disk.
#[derive(Default)]
pub(super) struct File {
    /// The data that reads return.
    pub(super) bytes: Vec<u8>,
    /// The data that is guaranteed to survive a power failure.
    durable: Vec<u8>,
    /// The sectors written since the last sync.
    dirty: BTreeSet<usize>,
}

impl File {
    /// Creates a file whose content is durable.
    pub(super) fn synced(bytes: &[u8]) -> Self {
        Self { bytes: bytes.to_vec(), durable: bytes.to_vec(), dirty: BTreeSet::new() }
    }

    /// Modifies the content, and makes the result durable.
    pub(super) fn change<T>(&mut self, change: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let result = change(&mut self.bytes);
        self.durable.clone_from(&self.bytes);
        self.dirty.clear();
        result
    }

    /// Simulates a power failure. Only a random subset of the dirty sectors reaches the disk, and
    /// any change to the file's length may be lost.
    pub(super) fn tear(&mut self, random: &mut Random) {
        let length = random.pick(&[self.durable.len(), self.bytes.len()]);
        for sector in mem::take(&mut self.dirty) {
            if random.chance_permille(500) {
                self.write_back(sector);
            }
        }
        self.durable.resize(length, 0);
        self.bytes.clone_from(&self.durable);
    }

    /// Writes to the page cache. `seed` selects which of the affected dirty sectors are written
    /// back first.
    pub(super) fn write(&mut self, bytes: &[u8], offset: usize, seed: u64) {
        if bytes.is_empty() {
            return;
        }
        let end = offset + bytes.len();
        let sectors = offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        let rewritten: Vec<usize> = self.dirty.range(sectors.clone()).copied().collect();
        self.write_back_some(rewritten, seed);
        if end > self.bytes.len() {
            self.bytes.resize(end, 0);
        }
        self.bytes[offset..end].copy_from_slice(bytes);
        self.dirty.extend(sectors);
    }

    pub(super) fn set_length(&mut self, length: usize) {
        let before = self.bytes.len();
        self.bytes.resize(length, 0);
        self.dirty.retain(|sector| sector * SECTOR_BYTES < length);
        if before < length {
            let new = before / SECTOR_BYTES..length.div_ceil(SECTOR_BYTES);
            self.dirty.extend(new);
        }
    }

    pub(super) fn sync(&mut self) {
        for sector in mem::take(&mut self.dirty) {
            self.write_back(sector);
        }
        self.durable.resize(self.bytes.len(), 0);
    }

    /// Simulates a failed sync: all pages are marked clean, but only some are written.
    pub(super) fn fail_to_sync(&mut self, seed: u64) {
        let dirty = mem::take(&mut self.dirty);
        self.write_back_some(dirty, seed);
    }

    /// Writes back about half of these sectors, which `seed` selects.
    fn write_back_some(&mut self, sectors: impl IntoIterator<Item = usize>, seed: u64) {
        for sector in sectors {
            if mix(seed + sector as u64).is_multiple_of(2) {
                self.write_back(sector);
            }
        }
    }

    fn write_back(&mut self, sector: usize) {
        let start = sector * SECTOR_BYTES;
        let end = (start + SECTOR_BYTES).min(self.bytes.len());
        if end > self.durable.len() {
            self.durable.resize(end, 0);
        }
        self.durable[start..end].copy_from_slice(&self.bytes[start..end]);
    }
}
