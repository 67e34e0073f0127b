//! A sum over all records of the file, which changes in one transaction with them. A start compares it with what it finds: so
//! a record that is missing is noticed by the one pass that reads the records anyway.

/// The number of records, and the sum of their checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sum {
    records: u64,
    checksums: u64,
}

impl Sum {
    /// Adds an encoded record.
    pub fn add(&mut self, stored: &[u8]) {
        self.records = self.records.wrapping_add(1);
        self.checksums = self.checksums.wrapping_add(checksum(stored));
    }

    /// Takes an encoded record out.
    pub fn subtract(&mut self, stored: &[u8]) {
        self.records = self.records.wrapping_sub(1);
        self.checksums = self.checksums.wrapping_sub(checksum(stored));
    }

    /// Encodes both numbers, little-endian.
    pub fn encode(self) -> [u8; 16] {
        (u128::from(self.records) | u128::from(self.checksums) << 64).to_le_bytes()
    }

    /// Decodes the output of [`encode`](Self::encode). Returns `None` for another length.
    pub fn decode(stored: &[u8]) -> Option<Self> {
        let both = u128::from_le_bytes(stored.try_into().ok()?);
        Some(Self {
            records: both as u64,
            checksums: (both >> 64) as u64,
        })
    }
}

/// Returns the checksum with which each record begins. The record's revision is part of it.
fn checksum(stored: &[u8]) -> u64 {
    let checksum = stored.first_chunk::<4>();
    checksum.map_or(0, |bytes| u32::from_le_bytes(*bytes).into())
}
