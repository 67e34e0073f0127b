//! Corruption of valid data, as caused by faulty memory, faulty disks and broken connections.

use arbitrary::Arbitrary;

/// Edits of a valid encoding.
#[derive(Arbitrary, Debug)]
pub struct Corruption {
    /// Whether checksums are recomputed afterwards, so that the edits reach the decoder.
    pub forges_checksums: bool,
    edits: Vec<Edit>,
}

#[derive(Arbitrary, Debug)]
struct Edit {
    /// Wraps around at the end of the data.
    offset: u16,
    kind: EditKind,
}

#[derive(Arbitrary, Debug)]
enum EditKind {
    Overwrite(Vec<u8>),
    Insert(Vec<u8>),
    Remove(u8),
    Truncate,
}

impl Corruption {
    /// Applies the edits to `bytes`, and then possibly recomputes their checksums with `forge`.
    ///
    /// # Panics
    ///
    /// Panics if `forge` changes the intact bytes, because it then no longer matches their format.
    pub fn apply(&self, bytes: &mut Vec<u8>, forge: impl Fn(&mut [u8])) {
        let mut forged = bytes.clone();
        forge(&mut forged);
        assert!(forged == *bytes, "forging changed intact data");

        self.edit(bytes);
        if self.forges_checksums {
            forge(bytes);
        }
    }

    /// Applies the edits to data that has no checksums.
    pub fn edit(&self, bytes: &mut Vec<u8>) {
        for edit in &self.edits {
            let start = usize::from(edit.offset) % (bytes.len() + 1);
            let (removed, inserted) = match &edit.kind {
                EditKind::Overwrite(new) => (new.len(), &new[..]),
                EditKind::Insert(new) => (0, &new[..]),
                EditKind::Remove(count) => (usize::from(*count), &[][..]),
                EditKind::Truncate => (bytes.len(), &[][..]),
            };
            let end = bytes.len().min(start + removed);
            bytes.splice(start..end, inserted.iter().copied());
        }
    }
}

/// Recomputes the checksum at the end of `bytes`.
pub fn forge_trailing_checksum(bytes: &mut [u8]) {
    if let Some((covered, checksum)) = bytes.split_last_chunk_mut() {
        *checksum = crc32c::crc32c(covered).to_le_bytes();
    }
}

/// Returns the little-endian number at `offset`, or zero if `bytes` is too short.
pub fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    let field = bytes.get(offset..).and_then(<[u8]>::first_chunk);
    field.map_or(0, |field| u32::from_le_bytes(*field))
}
