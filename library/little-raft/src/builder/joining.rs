//! The first start of a replica that joins a running cluster.

use std::sync::Arc;

use little_raft_engine::error::StartError;
use little_raft_engine::raw::{Kind, RawStateMachine};
use little_raft_engine::storage::Storage;

use super::Builder;
use crate::builtin::Dialer;
use crate::client::joining::join;
use crate::client::request::Newcomer;
use crate::transport::Cluster;

impl<M: RawStateMachine> Builder<M> {
    /// Returns the id of the cluster to join. After the first start, it is read from storage.
    pub(super) fn cluster_to_join(&self, storage: &dyn Storage) -> Result<u64, StartError> {
        if let Some(identity) = storage.identity()? {
            return Ok(identity.cluster);
        }
        let newcomer = match (self.bootstrap.wait_to_be_added, self.bootstrap.cluster_id) {
            (true, Some(cluster_id)) => return Ok(cluster_id),
            (true, None) => None,
            (false, _) => Some(self.newcomer()?),
        };
        let mut addresses = self.join_at.clone();
        for member in &self.members {
            if member.id != self.id && !addresses.contains(&member.address) {
                addresses.push(member.address.clone());
            }
        }
        let timeout = self.bootstrap.join_timeout;
        join(&*self.requester(), &addresses, newcomer.as_ref(), timeout)
    }

    /// Returns a transport for the requests that are sent before startup. The TCP transport cannot
    /// be used yet, because its handshake needs the replica's identity, which is available only
    /// once the storage is open.
    fn requester(&self) -> Arc<dyn Cluster> {
        #[cfg(feature = "net")]
        let dialer = Dialer::new(self.tls.clone());
        #[cfg(not(feature = "net"))]
        let dialer = Dialer::default();
        let cluster = self.cluster.clone().unwrap_or_else(|| Arc::new(dialer));
        self.interrupt.wrap(cluster)
    }

    fn newcomer(&self) -> Result<Newcomer, StartError> {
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
        Ok(Newcomer {
            cluster: self.bootstrap.cluster_id,
            id: self.id,
            address: address.clone(),
            witness: M::Kind::IS_WITNESS,
            version: M::VERSION,
        })
    }
}
