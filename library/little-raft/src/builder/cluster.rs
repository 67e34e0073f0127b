//! Creates the replica's transport, which is either the custom one or TCP.

use std::collections::BTreeMap;
use std::sync::Arc;

use little_raft_core::{Identity, ReplicaId};

use super::Builder;
use crate::transport::{Cluster, Inbox, exclusive};
use little_raft_engine::error::StartError;
use little_raft_engine::raw::RawStateMachine;

impl<M: RawStateMachine> Builder<M> {
    /// Starts a transport, which delivers to `inbox`.
    pub(super) fn start_cluster(
        &self,
        mut cluster: Arc<dyn Cluster>,
        inbox: Inbox,
    ) -> Result<Arc<dyn Cluster>, StartError> {
        #[cfg(feature = "internals")]
        if let Some(partition) = self.partition.clone() {
            cluster = partition.wrap(cluster);
        }
        exclusive(&mut cluster)
            .start(inbox)
            .map_err(|error| StartError::Cluster(error.into()))?;
        Ok(cluster)
    }

    /// Binds the TCP transport. Its handshake includes the identity, so a repair replaces it.
    pub(super) fn bind_tcp(
        &self,
        identity: &Identity,
        is_recovered: bool,
    ) -> Result<Arc<dyn Cluster>, StartError> {
        let addresses: BTreeMap<ReplicaId, String> = self
            .members
            .iter()
            // After quorum-loss recovery, do not dial the members of the old cluster.
            .filter(|member| !is_recovered || member.id == self.id)
            .map(|member| (member.id, member.address.clone()))
            .collect();
        #[cfg(feature = "net")]
        {
            let own = self.address.as_ref().unwrap_or(&addresses[&self.id]);
            let (first, others) = match self.listen.split_first() {
                Some((first, others)) => (first, others),
                None => (own, &[][..]),
            };
            let bound = crate::builtin::TcpCluster::bind(first, identity, addresses.clone());
            let mut others = others.iter();
            let cluster = bound.and_then(|transport| {
                others.try_fold(transport, |transport, other| transport.and_on(other))
            });
            let cluster = cluster.map_err(|error| StartError::Cluster(error.into()))?;
            let cluster = cluster.secured_by(self.tls.clone());
            Ok(Arc::new(match self.address.clone() {
                Some(address) => cluster.reached_at(address),
                None => cluster,
            }))
        }
        #[cfg(not(feature = "net"))]
        {
            let _ = (identity, addresses);
            Err(StartError::FeatureDisabled("cluster (feature `net`)"))
        }
    }
}
