//! Administrative requests of a client.

use std::thread;
use std::time::Instant;

use little_raft_core::{Membership, ReplicaId, Timing};
use little_raft_engine::error::ClientError;
use little_raft_engine::pending::Pending;
use little_raft_engine::raw::RawStateMachine;

use super::Client;
use super::blocking::{PAUSE, read};
use super::request::{Failure, RemoteStatus, Request};
use crate::members::MemberChange;

impl<M: RawStateMachine> Client<M> {
    /// Returns the status of the replica at `address`, which does not require a quorum.
    ///
    /// # Errors
    /// Returns an error if the replica does not respond within the [timeout](Self::timeout). The
    /// request is not retried.
    pub fn status(&self, address: impl ToString) -> Pending<RemoteStatus, ClientError> {
        let (address, timeout) = (address.to_string(), self.timeout);
        self.run(0, timeout, move |client, _| {
            read(client.router.call_at(&address, &Request::Report, timeout)?)
        })
    }

    /// Transfers leadership, like
    /// [`Replica::transfer_leadership`](crate::Replica::transfer_leadership), and returns the id of
    /// the new leader.
    ///
    /// # Errors
    /// Returns an error if no leader responds in time, or if the transfer fails. A transfer that
    /// has started is not retried, because it delays proposals.
    pub fn transfer_leadership(&self, to: Option<ReplicaId>) -> Pending<ReplicaId, ClientError> {
        self.run(0, self.timeout, move |client, deadline| {
            loop {
                match client.router.call(&Request::Transfer(to), deadline) {
                    Err(Failure::Transient(_)) if Instant::now() < deadline => thread::sleep(PAUSE),
                    outcome => return read(outcome?),
                }
            }
        })
    }

    /// Changes the cluster's timeouts, like [`Replica::set_timing`](crate::Replica::set_timing).
    ///
    /// # Errors
    /// See [`change_members`](Self::change_members).
    pub fn set_timing(&self, timing: Timing) -> Pending<Membership, ClientError> {
        self.change_members(MemberChange::new().set_timing(timing).timeout(self.timeout))
    }
}
