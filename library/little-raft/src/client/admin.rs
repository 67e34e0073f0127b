//! Administrative requests of a client.

use std::time::Duration;

use little_raft_core::{Codec, Membership, ReplicaId, Timing};
use little_raft_engine::error::ClientError;
use little_raft_engine::pending::Pending;
use little_raft_engine::raw::RawStateMachine;

use super::Client;
use super::blocking::read;
use super::request::{RemoteStatus, Request};
use crate::members::MemberChange;

impl<M: RawStateMachine> Client<M> {
    /// Returns the status of the replica at `address`, which does not require a quorum.
    ///
    /// # Errors
    /// Returns an error if the replica does not respond within the [timeout](Self::timeout). The
    /// request is not retried.
    pub fn status(&self, address: &str) -> Pending<RemoteStatus, ClientError> {
        self.call_at(address, Request::Report, self.timeout)
    }

    /// Transfers leadership from the replica at `address`, and returns the id of the new leader.
    ///
    /// # Errors
    /// Returns an error if the replica does not respond, and in the same cases as
    /// [`Replica::transfer_leadership`](crate::Replica::transfer_leadership).
    pub fn transfer_leadership(
        &self,
        address: &str,
        to: ReplicaId,
    ) -> Pending<ReplicaId, ClientError> {
        self.call_at(address, Request::Transfer(to), self.timeout)
    }

    /// Changes the cluster's timeouts, like [`Replica::set_timing`](crate::Replica::set_timing).
    ///
    /// # Errors
    /// See [`change_members`](Self::change_members).
    pub fn set_timing(&self, timing: Timing) -> Pending<Membership, ClientError> {
        self.change_members(MemberChange::new().set_timing(timing).within(self.timeout))
    }

    fn call_at<T: Codec + Send + 'static>(
        &self,
        address: &str,
        request: Request,
        timeout: Duration,
    ) -> Pending<T, ClientError> {
        let address = address.to_owned();
        self.run(0, timeout, move |client, _| {
            read(client.router.call_at(&address, &request, timeout)?)
        })
    }
}
