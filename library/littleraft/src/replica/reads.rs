//! The requests that read the state machine: linearizable and stale reads, and leader queries.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use bytes::Bytes;

use super::Replica;
use crate::error::ReadError;
use crate::raft_loop::requests::channels::Request;
use crate::runtime::pending::{Pending, Responder};
use crate::state_machine::raw::RawStateMachine;
use crate::workers::apply::{ApplyWork, StateRead};
use crate::workers::calls::Call;

/// The size limit of a leader query. Queries are sent on the same path as heartbeats, so a large
/// query would delay the heartbeats.
const QUERY_BYTES_MAX: usize = 16 << 10;

/// The result of a stale read, with information about its freshness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct StaleRead<T> {
    /// The value that the closure returned.
    pub value: T,
    /// The applied index of the state machine at the time of the read.
    pub applied: u64,
    /// How long ago the state was last known to be up to date. Writes that were acknowledged during
    /// this time may be missing. It is `None` if the replica has not caught up since it started.
    ///
    /// The age does not include the delay of the leader's messages, or the time until a partitioned
    /// leader steps down. Use [`Replica::read`] if you need a guarantee.
    pub age: Option<Duration>,
}

impl<M: RawStateMachine> Replica<M> {
    /// Runs the closure on the state machine, and returns its result. The read is linearizable on
    /// any replica: it observes every command that was acknowledged before this call.
    ///
    /// Concurrent reads share one round of heartbeats. No commands are applied while the closure
    /// runs, so it must return quickly and must not wait for a replica. It does not run if the read
    /// has timed out or the [`Pending`] was dropped.
    ///
    /// For long or concurrent reads, return a view of the state, such as a read transaction or an
    /// `Arc` of immutable data, and do the work on your own thread. A view does not follow later
    /// commands, so take one per read. A repair drops the state machine and moves its files aside,
    /// so release views of those files in [`before_repair`](crate::Builder::before_repair).
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// replica.propose(3).wait()?;
    /// assert_eq!(replica.read(|counter| counter.0).wait()?, 3);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns an error if no leader confirms the read within the
    /// [timeout](crate::config::Config::timeout), or if the replica is overloaded or stopped. It
    /// is always safe to retry a read.
    #[track_caller]
    pub fn read<T: Send + 'static>(
        &self,
        f: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Pending<T, ReadError> {
        let call = Call::closure("read");
        self.handle.requests.read(0, |responder| {
            Request::Read(state_read(call, 0, responder, |machine, _| f(machine)))
        })
    }

    /// Reads the state machine once this replica has applied `index`, without contacting the
    /// leader. Pass the [index](crate::request::Applied::index) of a write to get
    /// read-your-writes consistency on any replica.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use littleraft::request::ProposeOptions;
    /// # let replica = leader()?;
    /// let committed = replica.propose_with(3, ProposeOptions::new()).wait()?;
    /// let total = replica.read_at_least(committed.index, |counter| counter.0).wait()?;
    /// assert!(total >= committed.response);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`NotReached`](crate::error::Unavailable::NotReached) if the index is not applied
    /// within the timeout.
    #[track_caller]
    pub fn read_at_least<T: Send + 'static>(
        &self,
        index: u64,
        f: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Pending<T, ReadError> {
        let call = Call::closure("read_at_least");
        self.handle.requests.read(0, |responder| {
            // The first entry replaces the factory's state.
            Request::ReadAtLeast(state_read(call, index.max(1), responder, |machine, _| f(machine)))
        })
    }

    /// Reads the local state machine, which may be out of date. The read does not require a
    /// leader. The result includes the applied index and its age.
    ///
    /// After a start, the read waits until the replica has applied the entries that it had stored
    /// as committed, or that the cluster had when it joined. Only this wait can time out. A crash
    /// can still set the state back by its last batch.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// let stale = replica.read_stale(|counter| counter.0).wait()?;
    /// println!("{} at index {}", stale.value, stale.applied);
    /// if let Some(age) = stale.age {
    ///     println!("up to date as of {age:?} ago");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`MachineBusy`](crate::error::Unavailable::MachineBusy) while applying is
    /// [paused](crate::status::Status::apply_error), and an error if the replica is overloaded or
    /// stopped.
    #[track_caller]
    pub fn read_stale<T: Send + 'static>(
        &self,
        f: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Pending<StaleRead<T>, ReadError> {
        let call = Call::closure("read_stale");
        let status = self.handle.status.clone();
        let read =
            move |machine: &M, applied| StaleRead { age: status.age(), value: f(machine), applied };
        self.handle.requests.local(|responder| {
            ApplyWork::Read(StateRead { is_stale: true, ..state_read(call, 0, responder, read) })
        })
    }

    /// Waits until the closure returns `Some` for the local state machine, and returns that value.
    /// Like a [stale read](Self::read_stale), it does not require a leader, and first waits for
    /// the replica to catch up after a start. It has no timeout.
    ///
    /// The closure runs on the current state, and again after each batch of entries and each
    /// received snapshot. It may skip intermediate states, or see the same state twice. If
    /// thousands of calls wait, they run less often, so that they barely delay commands.
    /// No commands are applied while it runs, so it must return quickly and must not wait for a
    /// replica. It does not run while applying is [paused](crate::status::Status::apply_error).
    ///
    /// Dropping the [`Pending`] cancels the wait and drops the closure, immediately unless the
    /// closure is running.
    ///
    /// To follow all changes, keep a version in the state, and wait for a higher one in a loop.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// let seen = replica.read(|counter| counter.0).wait()?;
    /// let changed = replica.read_when(move |counter| (counter.0 > seen).then_some(counter.0));
    /// replica.propose(3).wait()?;
    /// assert_eq!(changed.wait()?, seen + 3);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`Busy`](crate::error::Unavailable::Busy) if the replica is overloaded, or if 65,536
    /// calls are already waiting. Other reads have their own limit. Returns
    /// [`Stopped`](crate::error::Unavailable::Stopped) if the replica stops, and
    /// [`Repairing`](crate::error::Unavailable::Repairing) if a repair drops the state machine. If
    /// the closure panics, returns [`ReadError::Panicked`], but the replica continues.
    #[track_caller]
    pub fn read_when<T: Send + 'static>(
        &self,
        f: impl FnMut(&M) -> Option<T> + Send + 'static,
    ) -> Pending<T, ReadError> {
        let call = Call::closure("read_when");
        self.handle.requests.watch(call, f)
    }

    /// Sends a query to the leader's [`handle_query`](RawStateMachine::handle_query) method, which
    /// only the raw trait has, and bypasses the log. Use it for data that only the leader has, and
    /// that may be lost in a failover. The answer of a plain `StateMachine` is always empty.
    ///
    /// The leader first confirms its leadership, as for a [`read`](Self::read). The query is sent
    /// again after a failover, so the state machine may receive it more than once.
    ///
    /// # Errors
    /// Returns an error if the query exceeds 16 KiB, if the answer does not fit into a message
    /// (16 MiB with TCP), and in the same cases as [`read`](Self::read).
    pub fn query_leader(&self, query: impl Into<Bytes>) -> Pending<Bytes, ReadError> {
        let query = query.into();
        if query.len() > QUERY_BYTES_MAX {
            return Pending::failed(ReadError::Invalid(format!(
                "leader query is too large (limit: {QUERY_BYTES_MAX} bytes, size: {} bytes); split \
                 it, or propose a command instead",
                query.len()
            )));
        }
        self.handle.requests.read(query.len(), |responder| Request::Query(query, responder))
    }
}

fn state_read<M, T: Send + 'static>(
    call: Call,
    index: u64,
    responder: Responder<T, ReadError>,
    read: impl FnOnce(&M, u64) -> T + Send + 'static,
) -> StateRead<M> {
    StateRead {
        index,
        ticket: Some(responder.ticket()),
        is_stale: false,
        call,
        run: Box::new(|machine, applied| {
            if responder.is_awaited() {
                // A panic in the caller's closure only fails this read.
                let value = catch_unwind(AssertUnwindSafe(|| read(machine, applied)));
                responder.send(value.map_err(|_| ReadError::Panicked));
            }
            None
        }),
    }
}
