//! Checksums of the visible data, which operators compare between members.

use super::Reader;
use super::error::Rejection;
use super::index::KeyRange;
use super::range::Horizon;
use super::record::Revision;
use super::state::State;

const ALL: KeyRange<'_> = KeyRange { key: &[], end: &[0] };

/// A checksum of all keys at a revision. The checksum is the same on every member, regardless of
/// compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hash {
    /// The CRC-32C of the keys that existed at the revision, and their values.
    pub hash: u32,
    /// The revision.
    pub revision: i64,
    /// The compaction revision. Earlier revisions can no longer be hashed.
    pub compacted: i64,
}

impl Reader {
    /// Returns the checksum at `revision`, or at the latest revision if it is 0. Reads all data
    /// without blocking writes.
    ///
    /// # Errors
    ///
    /// Returns an error if the revision is compacted or in the future, or the store is corrupt.
    pub fn hash_at(&self, revision: i64) -> Result<Hash, Rejection> {
        let (hash, (revision, compacted)) = self.checksum(|state| {
            let revision = Horizon::at(&state.committed).resolve(revision)?;
            // Older versions are excluded, because compaction removes them.
            let revisions =
                state.index.range(ALL, revision).map(|(_, version)| version.revision()).collect();
            Ok((revisions, (revision, state.committed.compacted)))
        })?;
        Ok(Hash { hash, revision, compacted })
    }

    /// Returns the checksum of all readable data. Unlike the result of [`hash_at`](Self::hash_at),
    /// this checksum includes old versions and therefore changes with each compaction.
    ///
    /// # Errors
    ///
    /// Returns an error if the store is corrupt.
    pub fn hash(&self) -> Result<u32, Rejection> {
        let (hash, ()) = self.checksum(|state| {
            let committed = &state.committed;
            let visible = state.index.visible(committed.compacted.max(1), committed.revision);
            Ok((visible.collect(), ()))
        })?;
        Ok(hash)
    }

    /// Returns the checksum of the records that `choose` selects, and the second value that
    /// `choose` returns.
    fn checksum<T>(
        &self,
        choose: impl FnOnce(&State) -> Result<(Vec<Revision>, T), Rejection>,
    ) -> Result<(u32, T), Rejection> {
        let permit = self.shared.scan_permit(&[ALL]);
        let state = self.shared.read();
        let (mut revisions, extra) = choose(&state)?;
        // The view is opened under the lock, so it contains every record that is not in memory.
        let view = self.shared.disk.view()?;
        let recent = state.recent.clone();
        drop(state);
        drop(permit);
        revisions.sort_unstable();
        // The seed gives an empty store a nonzero checksum.
        let mut hash = crc32c::crc32c(b"key");
        let mut stored = Vec::new();
        for revision in revisions {
            stored.clear();
            match recent.binary_search_by_key(&revision, |(written, _)| *written) {
                Ok(at) => recent[at].1.encode(revision, &mut stored),
                Err(_) => view.record(revision)?.encode(revision, &mut stored),
            }
            hash = crc32c::crc32c_append(hash, &stored);
        }
        Ok((hash, extra))
    }
}
