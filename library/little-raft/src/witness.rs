//! A replica without a state machine.

use std::convert::Infallible;
use std::fmt;
use std::io::{self, Read};

use little_raft_core::{ConfigError, Membership, ReplicaId, Timing};

use crate::builder::Builder;
use crate::error::{MembersError, StartError, StopReason};
use crate::members::MemberChange;
use crate::pending::Pending;
use crate::replica::Replica;
use crate::state_machine::{Entry, StateMachine};
use crate::status::{Status, StatusWatch, WatchEnded};

/// A running replica that votes and acknowledges like others, and has no state machine. So a group lives on while one of its two
/// full replicas is dead, and the third costs next to nothing. It keeps entries only until enough full replicas have them
/// durably, and takes no snapshots. It leads only to pass on entries that nobody else has.
///
/// The group must know: initial members name their witnesses by [`Builder::witnesses`], later ones are added by
/// [`MemberChange::add_witness`]. A member stays what it was when it joined: to make a witness of a full replica, or the other
/// way round, remove it and add another.
///
/// It stops as a [`Replica`] does: by [`stop`](Self::stop), or when its last clone is dropped.
///
/// ```
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use little_raft::builtin::MemoryCluster;
/// # use little_raft::builtin::MemoryStorage;
/// # use little_raft::Replica;
/// # let hub = MemoryCluster::new();
/// let members = [(1, "10.0.0.1:7001"), (2, "10.0.0.2:7001"), (3, "10.0.0.3:7001")];
/// let full = Replica::builder(1).members(members).witnesses([3])
/// #   .storage(MemoryStorage::new()).cluster(hub.link(1))
///     .start(Counter::default())?;
/// let witness = Replica::builder(3).members(members).witnesses([3])
/// #   .storage(MemoryStorage::new()).cluster(hub.link(3))
///     .start_witness()?;
/// let other = Replica::builder(2).members(members).witnesses([3])
/// #   .storage(MemoryStorage::new()).cluster(hub.link(2))
///     .start(Counter::default())?;
/// assert_eq!(full.propose("+").wait()?, 1);
/// other.stop().wait()?;
/// assert_eq!(full.propose("+").wait()?, 2); // without replica 2
/// # drop(witness);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Witness(Replica<Nothing>);

impl Witness {
    /// The replica's id.
    pub fn id(&self) -> ReplicaId {
        self.0.id()
    }

    /// As [`Replica::status`].
    pub fn status(&self) -> Status {
        self.0.status()
    }

    /// As [`Replica::watch_status`].
    pub fn watch_status(&self) -> StatusWatch {
        self.0.watch_status()
    }

    /// As [`Replica::status_when`].
    ///
    /// # Errors
    /// If the replica stops before.
    pub fn status_when(
        &self,
        is_met: impl FnMut(&Status) -> bool + Send + 'static,
    ) -> Pending<Status, WatchEnded> {
        self.0.status_when(is_met)
    }

    /// As [`Replica::stopped`].
    pub fn stopped(&self) -> Option<StopReason> {
        self.0.stopped()
    }

    /// As [`Replica::set_timing`].
    ///
    /// # Errors
    /// When they can't work together; nothing changes then.
    pub fn set_timing(&self, timing: Timing) -> Result<(), ConfigError> {
        self.0.set_timing(timing)
    }

    /// As [`Replica::change_members`].
    pub fn change_members(&self, change: MemberChange) -> Pending<Membership, MembersError> {
        self.0.change_members(change)
    }

    /// As [`Replica::cluster_id`].
    pub fn cluster_id(&self) -> u64 {
        self.0.cluster_id()
    }

    /// As [`Replica::stop`].
    ///
    /// # Errors
    /// When something had broken before, or did meanwhile: the reason why the replica stopped.
    pub fn stop(&self) -> Pending<(), StopReason> {
        self.0.stop()
    }
}

impl fmt::Debug for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Witness").field(&self.status()).finish()
    }
}

impl Builder<Nothing> {
    /// Starts the replica as a [`Witness`]: without a state machine.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn start_witness(self) -> Result<Witness, StartError> {
        self.start(Nothing).map(Witness)
    }
}

/// Stands for the state machine that a witness doesn't have.
#[doc(hidden)]
#[derive(Debug)]
pub struct Nothing;

impl StateMachine for Nothing {
    type Response = Infallible;
    type Snapshot = Vec<u8>;

    fn apply(&mut self, entry: Entry<'_>) -> Infallible {
        unreachable!("a witness applies nothing, not {}", entry.position)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Err(io::Error::other("a witness has no state"))
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Err(io::Error::other("a witness has no state"))
    }

    fn is_witness() -> bool {
        true
    }
}
