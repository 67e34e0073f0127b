//! The identity and settings of a replica that has not entered a cluster yet.

use littleraft_core::{MemberId, Membership};

use crate::config::join::{JoinMode, JoinSettings};
use crate::storage::release::{Binary, BinaryLimit};

/// A replica that requests to join.
pub(crate) struct Applicant {
    pub settings: JoinSettings,
    /// The replica and its new data directory.
    pub id: MemberId,
    pub is_witness: bool,
    /// The version of its state machine.
    pub version: u32,
    pub binary_limit: BinaryLimit,
    pub data: DiskContents,
}

/// What a replica has on its disk when it requests to join.
#[derive(Debug)]
pub(crate) enum DiskContents {
    /// Neither a log nor a state.
    Empty,
    /// A state that no cluster has written.
    Unreplicated,
    /// A state of this cluster without its log: a copy, or the remains of a lost disk.
    StateOnly(u64),
    /// The initial state of the cluster with this first membership: a backup, or an import that was
    /// interrupted at its last step.
    Restored(Membership),
    /// Corrupt data of this cluster.
    Corrupt(u64),
}

impl Applicant {
    /// Returns the newest binary that a cluster may require if this replica is an initial member.
    /// Until that is known, the replica is not ready for a bootstrap, unless it has been restored.
    pub(super) fn binary(&self) -> Option<Binary> {
        let own = Binary { version: self.version, ..Binary::NEWEST };
        let is_restored = matches!(self.data, DiskContents::Restored(_));
        (self.binary_limit)().map(|limit| limit.min(own)).or(is_restored.then_some(own))
    }

    /// Returns the id of the only cluster that this replica may enter, or `None` if it may enter
    /// any. Data of a cluster binds a replica to that one, because joining replaces the data.
    pub(super) fn cluster(&self) -> Option<u64> {
        match &self.data {
            DiskContents::Empty | DiskContents::Unreplicated => self.settings.cluster,
            DiskContents::StateOnly(cluster) | DiskContents::Corrupt(cluster) => Some(*cluster),
            DiskContents::Restored(first) => Some(first.cluster),
        }
    }

    /// Returns whether this replica may add its id to a cluster. One with data of a cluster may
    /// not, because it may have been removed.
    pub(super) fn may_add(&self) -> bool {
        self.settings.mode == JoinMode::Join && matches!(self.data, DiskContents::Empty)
    }

    /// Returns whether this replica accepts initial members from its application or from a peer.
    pub(super) fn is_idle(&self) -> bool {
        (self.settings.mode == JoinMode::Idle || self.settings.may_correct_members)
            && self.settings.cluster.is_none()
            && !matches!(self.data, DiskContents::Restored(_) | DiskContents::Corrupt(_))
    }

    /// Returns whether join requests may be sent to a cluster with these hashes. That is always
    /// safe if the requests contain a cluster id, because any other cluster rejects them.
    pub(super) fn may_follow(&self, settings_hash: u64, address_hashes: &[u64]) -> bool {
        self.cluster().is_some() || self.settings.is_related(settings_hash, address_hashes)
    }
}
