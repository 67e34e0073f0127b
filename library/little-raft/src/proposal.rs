//! A command, the terms of its proposal, and its outcome.

use std::time::Duration;

use bytes::Bytes;
use little_raft_core::Conditions;

use crate::session::Once;

/// The terms of a proposal, for [`Replica::propose_with`](crate::Replica::propose_with).
///
/// ```
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::time::Duration;
/// # use little_raft::builtin::MemoryCluster;
/// # use little_raft::error::{FailedCondition, ProposeError};
/// # use little_raft::builtin::MemoryStorage;
/// # use little_raft::{ProposeOptions, Replica};
/// # let replica = leader()?;
/// // Not if it comes too late to be among the first ten.
/// let early = ProposeOptions::new().up_to_index(10);
/// let refused = loop {
///     if let Err(error) = replica.propose_with("+", early).wait() {
///         break error;
///     }
/// };
/// assert!(matches!(refused, ProposeError::ConditionFailed(FailedCondition::IndexMax { wanted: 10, .. })));
///
/// // Not if the members are others than we know.
/// let known = ProposeOptions::new().at_members_version(99);
/// assert!(replica.propose_with("+", known).wait().is_err());
///
/// // Not longer than this, whoever is away.
/// # let alone = Replica::builder(1).members([(1, ""), (2, "")])
/// #     .storage(MemoryStorage::new()).cluster(MemoryCluster::new().link(1)).start(Counter::default())?;
/// let soon = ProposeOptions::new().within(Duration::from_millis(10));
/// assert_eq!(alone.propose_with("+", soon).wait(), Err(ProposeError::NoLeader));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use = "it says how to propose, and proposes nothing"]
pub struct ProposeOptions {
    pub(crate) conditions: Conditions,
    pub(crate) within: Option<Duration>,
    pub(crate) once: Option<Once>,
}

impl ProposeOptions {
    /// The terms of [`Replica::propose`](crate::Replica::propose).
    pub fn new() -> Self {
        Self::default()
    }

    /// Ends the wait after this time at the latest: with [`NoLeader`](crate::error::ProposeError::NoLeader) if the command was
    /// given to none, and as [`Unknown`](crate::error::ProposeError::Unknown) if it is on its way or in the log. Without this, the
    /// builder's [`timeout`](crate::Builder::timeout) counts.
    pub fn within(mut self, time: Duration) -> Self {
        self.within = Some(time);
        self
    }

    /// Applies the command once, however often it is tried under this name of a [`Session`](crate::Session).
    pub fn once(mut self, once: Once) -> Self {
        self.once = Some(once);
        self
    }

    /// Appends the command only in this term: while the same leader leads.
    pub fn in_term(mut self, term: u64) -> Self {
        self.conditions.leader_term = Some(term);
        self
    }

    /// Appends the command only while the membership has this [version](crate::Status::members_version).
    pub fn at_members_version(mut self, version: u64) -> Self {
        self.conditions.members_version = Some(version);
        self
    }

    /// Appends the command only at this index of the log or an earlier one.
    pub fn up_to_index(mut self, index: u64) -> Self {
        self.conditions.index_max = Some(index);
        self
    }
}

/// An applied command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed<R> {
    /// The state machine's answer.
    pub response: R,
    /// The index of its entry in the log. Each replica that has applied up to there has applied the command, so this serves
    /// [`Replica::read_at_least`](crate::Replica::read_at_least).
    pub index: u64,
}

/// A command to propose: anything that is bytes.
pub trait Command {
    /// The bytes; those that are owned are not copied.
    fn into_bytes(self) -> Bytes;
}

macro_rules! commands {
    (owned: $($owned:ty),*; copied: $($copied:ty),*) => {
        $(impl Command for $owned {
            fn into_bytes(self) -> Bytes {
                self.into()
            }
        })*
        $(impl Command for $copied {
            fn into_bytes(self) -> Bytes {
                Bytes::copy_from_slice(self.as_ref())
            }
        })*
    };
}

commands!(owned: Bytes, Vec<u8>, Box<[u8]>, String; copied: &[u8], &str);

impl<const N: usize> Command for &[u8; N] {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}
