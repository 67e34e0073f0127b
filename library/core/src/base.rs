//! The beginning of a log: what a snapshot covers.

use alloc::vec::Vec;

use crate::types::PLAUSIBLE_MAX;
use crate::{Membership, Position};

/// The beginning of a replica's log: a snapshot covers all entries up to `position`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Base {
    /// The last entry that the snapshot covers.
    pub position: Position,
    /// The membership in force at that entry.
    pub membership: Membership,
    /// The first positions of the last terms up to `position`, at most [`TERMS_MAX`](Self::TERMS_MAX). A replica whose committed
    /// entries differ notices it by them.
    pub terms: Vec<Position>,
}

impl Base {
    /// The most terms that are kept.
    pub const TERMS_MAX: usize = 16;

    /// Covers the next entry, too. If that is a membership, the caller sets it.
    pub fn advance(&mut self, next: Position) {
        self.position = next;
        if self.terms.last().is_none_or(|first| first.term < next.term) {
            self.terms.push(next);
            let surplus = self.terms.len().saturating_sub(Self::TERMS_MAX);
            self.terms.drain(..surplus);
        }
    }

    /// Whether a real group can have a snapshot with this base. Check one that comes from outside.
    pub fn is_plausible(&self) -> bool {
        self.position.index < PLAUSIBLE_MAX && self.membership.is_plausible()
    }

    /// The approximate number of bytes on the wire.
    pub(crate) fn bytes(&self) -> usize {
        64 * self.membership.members.len() + 16 * self.terms.len()
    }

    /// Returns the position at `index`, if it is covered and the terms reach back to it.
    pub fn position_at(&self, index: u64) -> Option<Position> {
        let first_of_term = self.terms.iter().rfind(|first| first.index <= index)?;
        (index <= self.position.index).then_some(Position::new(index, first_of_term.term))
    }
}
