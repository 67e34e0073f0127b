//! Checksums of what reads can see. Operators compare them between members.

use super::Reader;
use super::error::Refusal;
use super::index::KeyRange;
use super::range::Horizon;
use super::record::Revision;
use super::state::State;

const ALL: KeyRange<'_> = KeyRange {
    key: &[],
    end: &[0],
};

/// A checksum of all keys as they were at a revision. It is the same on every replica, whatever was compacted meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hash {
    /// The CRC-32C of the keys that existed, with their values.
    pub hash: u32,
    /// The revision.
    pub revision: i64,
    /// The compacted revision. Earlier ones have no checksum any more.
    pub compacted: i64,
}

impl Reader {
    /// Returns the checksum at a revision; 0 stands for the newest one. It reads all data, and delays no writes meanwhile.
    ///
    /// # Errors
    /// If the revision is compacted or in the future, or the stored data is damaged.
    pub fn hash_at(&self, revision: i64) -> Result<Hash, Refusal> {
        let (hash, (revision, compacted)) = self.checksum(|state| {
            let revision = Horizon::at(&state.committed).resolve(revision)?;
            // The history is left out: compactions remove it.
            let in_force = state.index.range(ALL, revision);
            let in_force = in_force.map(|(_, version)| version.revision()).collect();
            Ok((in_force, (revision, state.committed.compacted)))
        })?;
        Ok(Hash {
            hash,
            revision,
            compacted,
        })
    }

    /// Returns the checksum of all that a read can still see. Unlike that of [`hash_at`](Self::hash_at), it has the history, too, and
    /// changes with a compaction.
    ///
    /// # Errors
    /// If the stored data is damaged.
    pub fn hash(&self) -> Result<u32, Refusal> {
        let (hash, ()) = self.checksum(|state| {
            let committed = &state.committed;
            let visible = state
                .index
                .visible(committed.compacted.max(1), committed.revision);
            Ok((visible.collect(), ()))
        })?;
        Ok(hash)
    }

    /// Returns the checksum of the records that `choose` names, and what it says of them.
    fn checksum<T>(
        &self,
        choose: impl FnOnce(&State) -> Result<(Vec<Revision>, T), Refusal>,
    ) -> Result<(u32, T), Refusal> {
        let turn = self.shared.turn(&[ALL]);
        let state = self.shared.read();
        let (mut chosen, said) = choose(&state)?;
        // The view is opened under the lock, so it has every record that isn't in memory.
        let view = self.shared.disk.view()?;
        let recent = state.recent.clone();
        drop(state);
        drop(turn);
        chosen.sort_unstable();
        // An empty store has a checksum, too.
        let mut hash = crc32c::crc32c(b"key");
        let mut stored = Vec::new();
        for revision in chosen {
            stored.clear();
            match recent.binary_search_by_key(&revision, |(written, _)| *written) {
                Ok(at) => recent[at].1.encode(revision, &mut stored),
                Err(_) => view.record(revision)?.encode(revision, &mut stored),
            }
            hash = crc32c::crc32c_append(hash, &stored);
        }
        Ok((hash, said))
    }
}
