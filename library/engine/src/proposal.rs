//! A command, the options of its proposal, and its outcome.

use std::time::Duration;

use crate::session::Once;

/// The options of a proposal, for `Replica::propose_with`.
///
/// ```
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../little-raft/doc/counter.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::time::Duration;
/// # use little_raft::Replica;
/// # use little_raft::cluster::MemoryCluster;
/// # use little_raft::error::ProposeError;
/// # use little_raft::request::ProposeOptions;
/// # use little_raft::storage::MemoryStorage;
/// # let replica = leader()?;
/// // Not if another leader was elected meanwhile.
/// let earlier = ProposeOptions::new().in_term(0);
/// assert!(matches!(replica.propose_with("+", earlier).wait(), Err(ProposeError::OtherTerm { .. })));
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
#[non_exhaustive]
pub struct ProposeOptions {
    /// See [`in_term`](Self::in_term).
    pub term: Option<u64>,
    /// See [`within`](Self::within).
    pub within: Option<Duration>,
    /// See [`once`](Self::once).
    pub once: Option<Once>,
}

impl ProposeOptions {
    /// The options of `Replica::propose`.
    pub fn new() -> Self {
        Self::default()
    }

    /// Ends the wait after this time at the latest: with [`NoLeader`](crate::error::ProposeError::NoLeader) if no leader
    /// can have the command, and as [`Unknown`](crate::error::ProposeError::Unknown) if it is on its way or in the log. Without this, the
    /// builder's `timeout` counts.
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
        self.term = Some(term);
        self
    }
}

/// An applied command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed<R> {
    /// The state machine's answer.
    pub response: R,
    /// The index of its entry in the log. Each replica that has applied up to there has applied the command, so this serves
    /// `Replica::read_at_least`.
    pub index: u64,
}
