//! The first start of a replica that joins a running cluster.

use little_raft_engine::error::StartError;
use little_raft_engine::raw::{Kind, RawStateMachine};

use super::Builder;

use crate::client::joining::join;
use crate::client::request::JoinRequest;

impl<M: RawStateMachine> Builder<M> {
    /// Sends the join request, and returns the id of the cluster.
    pub(super) fn join_cluster(&self) -> Result<u64, StartError> {
        let joiner = match (self.bootstrap.wait_to_be_added, self.bootstrap.cluster_id) {
            (true, Some(cluster_id)) => return Ok(cluster_id),
            (true, None) => None,
            (false, _) => Some(self.joiner()?),
        };
        let addresses = self.configured_addresses();
        let timeout = self.bootstrap.join_timeout;
        join(&*self.peers().0, &addresses, joiner.as_ref(), timeout)
    }

    /// Returns the addresses to join, followed by those of the other configured members.
    pub(super) fn configured_addresses(&self) -> Vec<String> {
        let mut addresses = self.join_at.clone();
        for member in &self.members {
            if member.id != self.id && !addresses.contains(&member.address) {
                addresses.push(member.address.clone());
            }
        }
        addresses
    }

    fn joiner(&self) -> Result<JoinRequest, StartError> {
        let own = self.members.iter().find(|member| member.id == self.id);
        let address = self.address.as_ref().or(own.map(|own| &own.address));
        let address = address.ok_or(StartError::NoAddress { id: self.id })?;
        // Check that the address can be bound before joining, so that an unreachable replica is not
        // added to the cluster.
        #[cfg(feature = "net")]
        if self.cluster.is_none() {
            let listen = self.listen.first().unwrap_or(address);
            let bound = little_raft_net::Tcp::bind(listen, little_raft_net::Options::default());
            drop(bound.map_err(|error| StartError::Cluster(std::io::Error::other(error)))?);
        }
        Ok(JoinRequest {
            cluster: self.bootstrap.cluster_id,
            id: self.id,
            address: address.clone(),
            witness: M::Kind::IS_WITNESS,
            version: M::VERSION,
            token_hash: self.token_hash(),
        })
    }
}
