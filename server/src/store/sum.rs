//! An aggregate checksum of all records in the file, updated in the same transaction as the
//! records. The store reads every record at startup anyway, so it can recompute the checksum and
//! detect missing records without a second pass.

/// The number of records and the sum of their checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sum {
    records: u64,
    checksums: u64,
}

impl Sum {
    /// Returns the number of records.
    pub fn count(self) -> u64 {
        self.records
    }

    /// Adds an encoded record.
    pub fn add(&mut self, stored: &[u8]) {
        self.records = self.records.wrapping_add(1);
        self.checksums = self.checksums.wrapping_add(checksum(stored));
    }

    /// Subtracts an encoded record.
    pub fn subtract(&mut self, stored: &[u8]) {
        self.records = self.records.wrapping_sub(1);
        self.checksums = self.checksums.wrapping_sub(checksum(stored));
    }

    /// Encodes both numbers as little-endian integers.
    pub fn encode(self) -> [u8; 16] {
        (u128::from(self.records) | u128::from(self.checksums) << 64).to_le_bytes()
    }

    /// Decodes the output of [`encode`](Self::encode). Returns `None` if the length is wrong.
    pub fn decode(stored: &[u8]) -> Option<Self> {
        let both = u128::from_le_bytes(stored.try_into().ok()?);
        Some(Self { records: both as u64, checksums: (both >> 64) as u64 })
    }
}

/// Returns the checksum stored at the start of an encoded record. The checksum also covers the
/// record's revision.
fn checksum(stored: &[u8]) -> u64 {
    let checksum = stored.first_chunk::<4>();
    checksum.map_or(0, |bytes| u32::from_le_bytes(*bytes).into())
}
