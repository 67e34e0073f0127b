//! Terms, indexes and ids. Each has its own type, so that one cannot be passed in place of another.
//!
//! The algorithm and its RPCs use these types. Applications and storage use plain numbers, so the
//! inputs, the outputs and the types in `types.rs` do too. The methods at the end of this file give
//! the algorithm a typed view of those types.

use core::fmt;
use core::ops::{Add, Sub};

use minicbor::{Decode, Encode};

use crate::{Entry, LogId, Message};

/// Defines a type that is ordered, encoded and displayed like the `u64` that it contains.
macro_rules! number {
    ($(#[$doc:meta])* $visibility:vis struct $name:ident;) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
        #[cbor(transparent)]
        $visibility struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        /// Advances by a number of steps.
        impl Add<u64> for $name {
            type Output = Self;

            fn add(self, count: u64) -> Self {
                Self(self.0 + count)
            }
        }

        /// Returns the number of steps between two values.
        impl Sub for $name {
            type Output = u64;

            fn sub(self, lower: Self) -> u64 {
                self.0 - lower.0
            }
        }
    };
}

number! {
    /// A period with at most one leader (Raft §5.1). Terms are numbered consecutively.
    pub(crate) struct Term;
}

number! {
    /// The place of an entry in the log. The first entry has index 1.
    pub struct Index;
}

number! {
    /// Identifies a request, and is repeated in the reply. A process uses increasing ids.
    pub struct RpcId;
}

number! {
    /// Identifies a round in which reads are confirmed (thesis §6.4). Later rounds are greater.
    pub struct ReadRound;
}

number! {
    /// The [id](crate::Write::id) of a disk write.
    pub(crate) struct WriteId;
}

number! {
    /// The number that the caller has given to a proposal, which is stored in its entry.
    pub(crate) struct ProposalNumber;
}

impl Term {
    /// The term before the first election.
    pub(crate) const ZERO: Self = Self(0);
}

impl Index {
    /// The index before the first entry.
    pub const ZERO: Self = Self(0);
    /// An index after all entries.
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the next index, or `None` on overflow. Use it for an index from a peer.
    pub(crate) fn checked_next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// Returns the previous index, or zero if there is none.
    pub(crate) fn saturating_previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// Goes back by a number of entries.
impl Sub<u64> for Index {
    type Output = Self;

    fn sub(self, count: u64) -> Self {
        Self(self.0 - count)
    }
}

impl ReadRound {
    /// A round after all others.
    pub(crate) const MAX: Self = Self(u64::MAX);
}

impl ProposalNumber {
    /// The number in an entry that no client proposed.
    pub(crate) const NONE: Self = Self(0);
}

impl LogId {
    pub(crate) fn from_parts(index: Index, term: Term) -> Self {
        Self::new(index.0, term.0)
    }

    pub(crate) fn index(self) -> Index {
        Index(self.index)
    }

    pub(crate) fn term(self) -> Term {
        Term(self.term)
    }
}

impl Entry {
    pub(crate) fn index(&self) -> Index {
        self.position.index()
    }

    pub(crate) fn term(&self) -> Term {
        self.position.term()
    }
}

impl Message {
    pub(crate) fn term(&self) -> Term {
        Term(self.term)
    }
}
