//! The entries through which a cluster agrees to skip an earlier entry. The `skip` module of
//! `littleraft-tools` describes the rules.

use std::collections::BTreeSet;

use little_raft_core::{Codec, Entry, EntryKind, Member, Membership, ReplicaId, codec_enum};

use crate::entry_id::EntryId;

/// The payload of an entry of kind [`EntryKind::Skip`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipCommand {
    /// The given replica has not applied the entry, and never will.
    Agree(EntryId, ReplicaId),
    /// A majority has agreed, and all replicas skip the entry.
    Decide(EntryId),
}

codec_enum! {
    SkipCommand as "skip command" { Agree(entry, replica) = 0, Decide(entry) = 1 }
}

/// The progress of the agreement to skip one entry. It is computed by scanning the committed log
/// after that entry.
pub struct Agreement {
    entry: EntryId,
    /// The index of the next entry to read.
    pub next: u64,
    agreed: BTreeSet<ReplicaId>,
    /// Whether the cluster has decided to skip the entry.
    pub is_decided: bool,
}

impl Agreement {
    /// Starts reading after `entry`.
    pub fn new(entry: EntryId) -> Self {
        Self {
            entry,
            next: entry.position.index + 1,
            agreed: BTreeSet::new(),
            is_decided: false,
        }
    }

    /// Reads the next committed entry.
    pub fn read(&mut self, entry: &Entry) {
        self.next = entry.position.index + 1;
        if entry.kind != EntryKind::Skip {
            return;
        }
        match SkipCommand::from_bytes(entry.payload.clone()) {
            Ok(SkipCommand::Agree(entry, by)) if entry == self.entry => {
                self.agreed.insert(by);
            }
            Ok(SkipCommand::Decide(entry)) if entry == self.entry => self.is_decided = true,
            _ => {}
        }
    }

    /// Returns the skip command, if any, that replica `us` still has to propose. Call this only if
    /// that replica has been configured to skip the entry.
    pub fn missing(&self, us: ReplicaId, members: &[Member]) -> Option<SkipCommand> {
        // A witness does not apply entries, so it cannot determine whether applying this entry
        // fails.
        let full = members.iter().filter(|member| !member.witness);
        let full = Membership {
            members: full.cloned().collect(),
            ..Membership::default()
        };
        if !self.agreed.contains(&us) {
            return Some(SkipCommand::Agree(self.entry, us));
        }
        let has_majority = full.has_quorum(|id| self.agreed.contains(&id));
        has_majority.then_some(SkipCommand::Decide(self.entry))
    }
}
