//! Snapshot metadata.

use alloc::vec::Vec;

use minicbor::{Decode, Encode};

use crate::codec::ID_BYTES_MAX;
use crate::types::PLAUSIBLE_MAX;
use crate::{Index, LogId, Member, Membership};

/// Snapshot metadata. The snapshot covers all entries up to `position`, and the log starts after
/// it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct SnapshotMeta {
    /// The last entry included in the snapshot.
    #[n(0)]
    pub position: LogId,
    /// The membership in effect at that entry.
    #[n(1)]
    pub membership: Membership,
    /// The position of the first entry in each recent term, up to `position`. At most
    /// [`TERMS_MAX`](Self::TERMS_MAX) terms are kept. Replicas use these positions to detect that
    /// their committed entries have diverged.
    #[n(2)]
    pub terms: Vec<LogId>,
}

impl SnapshotMeta {
    /// The maximum length of `terms`.
    pub const TERMS_MAX: usize = 16;

    /// Extends the metadata to include the next entry. If that entry is a membership change, the
    /// caller must update `membership`.
    pub fn advance_to(&mut self, next: LogId) {
        self.position = next;
        if self.terms.last().is_none_or(|first| first.term < next.term) {
            self.terms.push(next);
            let surplus = self.terms.len().saturating_sub(Self::TERMS_MAX);
            self.terms.drain(..surplus);
        }
    }

    /// Returns whether a real cluster could have produced this metadata. Use it to validate
    /// external input.
    pub fn is_plausible(&self) -> bool {
        self.position.index < PLAUSIBLE_MAX && self.membership.is_plausible()
    }

    /// Returns the approximate encoded size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let members = self.membership.members.iter().map(Member::bytes);
        members.sum::<usize>() + ID_BYTES_MAX * self.terms.len()
    }

    /// Returns the position at `index`, or `None` if the snapshot does not include it or its term
    /// is no longer recorded.
    pub(crate) fn position_at(&self, index: Index) -> Option<LogId> {
        let first_of_term = self.terms.iter().rfind(|first| first.index() <= index)?;
        (index <= self.position.index()).then_some(LogId::from_parts(index, first_of_term.term()))
    }
}
