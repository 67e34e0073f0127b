//! A state machine whose state identifies the entries that it has applied, together with its
//! snapshot format.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use littleraft_core::message::{Content, InstallSnapshot};
use littleraft_core::{Entry, Membership, SnapshotMeta};

/// The state machine, which also serves as its own snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct StateMachine {
    /// The position of the last applied entry, and the membership at that position.
    pub(crate) meta: SnapshotMeta,
    /// A hash over all applied entries, in order.
    pub(crate) digest: u64,
}

impl StateMachine {
    pub(crate) fn new(initial_members: Membership) -> Self {
        Self {
            meta: SnapshotMeta { membership: initial_members, ..SnapshotMeta::default() },
            digest: 0,
        }
    }

    pub(crate) fn apply(&mut self, entry: &Entry) {
        let mut hasher = DefaultHasher::new();
        (self.digest, entry).hash(&mut hasher);
        self.digest = hasher.finish();
        self.meta.position = entry.position;
        if let Some(membership) = entry.membership() {
            self.meta.membership = membership;
        }
    }

    /// Returns the snapshot as a single chunk.
    pub(crate) fn chunk(&self) -> InstallSnapshot {
        InstallSnapshot {
            rpc_id: 0,
            base: self.meta.clone(),
            content: Content::Streamed(0),
            offset: 0,
            data: Bytes::copy_from_slice(&self.digest.to_le_bytes()),
            done: true,
        }
    }

    pub(crate) fn from_chunk(chunk: &InstallSnapshot) -> Self {
        let digest = chunk.data[..].try_into().expect("chunk should contain a digest");
        Self { meta: chunk.base.clone(), digest: u64::from_le_bytes(digest) }
    }
}
