//! Replicas that start before their cluster is known.

use littleraft_core::ReplicaId;
use littleraft_engine::EngineInput;
use littleraft_engine::error::StartError;
use littleraft_engine::join::Mode;
use littleraft_engine::pending::{Pending, Responder};
use littleraft_engine::raw::{Kind, RawStateMachine};

use super::Builder;
use crate::members::to_members;
use crate::replica::Replica;

impl<M: RawStateMachine> Builder<M> {
    /// Starts the replica at `address` without a cluster, instead of setting
    /// [`members`](Self::members) or [`join`](Self::join).
    ///
    /// The replica waits until it is [initialized](Replica::initialize), or until a cluster with
    /// the same [token](crate::config::Config::token) [adds](Replica::change_members) its
    /// id and address. Until then, it does not vote, and requests wait as they do for a leader.
    /// A replica that already belongs to a cluster resumes as its member, even if it has lost its
    /// data.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let hub = littleraft::transport::MemoryCluster::new();
    /// # let builder = |id: u64| littleraft::Replica::builder(id).cluster(hub.link(id))
    /// #     .disk(littleraft::disk::MemoryDisk::new());
    /// let first = builder(1).idle("first:7001").start(Counter::default)?;
    /// let second = builder(2).idle("second:7001").start(Counter::default)?;
    /// first.initialize([(1, "first:7001"), (2, "second:7001")]).wait()?;
    /// assert_eq!(second.propose(1).wait()?, 1);
    /// # Ok(())
    /// # }
    /// ```
    pub fn idle(mut self, address: impl ToString) -> Self {
        self.mode = Mode::Idle;
        self.address(address)
    }
}

impl<M: RawStateMachine> Replica<M> {
    /// Gives an [idle](Builder::idle) replica the id and the address of each initial member,
    /// including itself, and resolves like [`started`](Self::started).
    ///
    /// The cluster is bootstrapped as with [`Builder::members`]. Idle replicas adopt the list, so
    /// one call on any of the members is enough. It has no effect on a replica that is not idle.
    ///
    /// With several members, it is safe to call this at every start, because they only bootstrap a
    /// cluster if none of them has one. A sole member has nobody to consult, and would bootstrap a
    /// second cluster after losing its volume. Call this only once in that case.
    ///
    /// # Errors
    /// Returns an error without any effect if the list is invalid, and otherwise the same errors
    /// as [`started`](Self::started).
    pub fn initialize<I, A>(
        &self,
        members: impl IntoIterator<Item = (I, A)>,
    ) -> Pending<(), StartError>
    where
        I: Into<ReplicaId>,
        A: ToString,
    {
        let (id, rules, mut members) = (self.id(), self.rules(), to_members(members));
        let checked = rules.check(id, &mut members);
        if let Err(error) =
            checked.and_then(|()| rules.mark_witnesses(id, M::Kind::IS_WITNESS, &mut members))
        {
            let (responder, pending) = Responder::new();
            responder.send(Err(error));
            return pending;
        }
        self.runtime().push(EngineInput::Initialize(members));
        self.started()
    }
}
