//! The real disk, clock and peers of a [`Node`](crate::node::Node).

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use little_raft_core::Now;
use little_raft_engine::error::{StartError, StopReason, StorageError};
use little_raft_engine::raw::{Kind, RawStateMachine};
use little_raft_engine::storage::Storage;

use super::Builder;
use crate::bootstrap::{Bootstrap, Settings, join};
use crate::builtin::WalStorage;
use crate::client::request::{JoinRequest, PeerReply};
use crate::clock;
use crate::node::Host;
use crate::random::random;
use crate::repair::{Peers, RemotePeers};

/// Witnesses use small segments, because they store little data and may have small disks.
const WITNESS_SEGMENT_BYTES: u64 = 4 << 20;

/// Creates or opens a state machine, given its directory.
pub(super) type Factory<M> = Box<dyn FnMut(&Path) -> Result<M, StorageError> + Send>;

pub(super) struct RealHost<M> {
    pub(super) settings: Builder<M>,
    pub(super) factory: Factory<M>,
    /// The started transport.
    pub(super) peers: RemotePeers,
}

impl<M> RealHost<M> {
    pub(super) fn before_repair(&mut self) {
        if let Some(hook) = &mut self.settings.before_repair {
            hook();
        }
    }
}

impl<M: RawStateMachine> Host<M> for RealHost<M> {
    fn create_machine(&mut self) -> Result<M, StorageError> {
        (self.factory)(&self.settings.state_dir())
    }

    fn storage(&mut self) -> Box<dyn Storage> {
        if let Some(storage) = self.settings.storage.take() {
            return storage;
        }
        let dir = self.settings.chosen_data_dir();
        let default = M::Kind::IS_WITNESS.then_some(WITNESS_SEGMENT_BYTES);
        Box::new(match self.settings.options.segment_bytes.or(default) {
            Some(bytes) => WalStorage::with_segments(dir, bytes),
            None => WalStorage::new(dir),
        })
    }

    fn probe(
        &self,
        addresses: &BTreeSet<String>,
        timeout: Duration,
    ) -> Result<Vec<PeerReply>, StartError> {
        let replies = self.peers.probe(addresses, timeout);
        if self.settings.stopping.is_cancelled() {
            return Err(StartError::Stopped(StopReason::Requested));
        }
        Ok(replies)
    }

    fn join(&self) -> Result<u64, StartError> {
        let (options, bootstrap) = (&self.settings.bootstrap, self.settings.plan_bootstrap());
        let request = match (options.wait_to_be_added, options.cluster_id) {
            (true, Some(cluster_id)) => return Ok(cluster_id),
            (true, None) => None,
            (false, cluster) => Some(JoinRequest {
                cluster,
                token_hash: bootstrap.token_hash(),
                id: bootstrap.settings.id,
                address: bootstrap.settings.address,
                witness: M::Kind::IS_WITNESS,
                version: M::VERSION,
            }),
        };
        join(
            &self.peers.0,
            &bootstrap.addresses,
            request.as_ref(),
            options.join_timeout,
        )
    }

    fn peers(&self) -> impl Peers {
        self.peers.clone()
    }

    fn new_directory_id(&self) -> u64 {
        random()
    }

    fn now(&self) -> Now {
        clock::now()
    }
}

impl<M: RawStateMachine> Builder<M> {
    pub(super) fn plan_bootstrap(&self) -> Bootstrap {
        let own = self.members.iter().find(|member| member.id == self.id);
        let address = self.address.as_ref().or(own.map(|own| &own.address));
        let mut addresses = self.join_at.clone();
        for member in &self.members {
            if member.id != self.id && !addresses.contains(&member.address) {
                addresses.push(member.address.clone());
            }
        }
        Bootstrap {
            settings: Settings {
                id: self.id,
                address: address.cloned().unwrap_or_default(),
                token: self.bootstrap.token.clone(),
                initial_members: (!self.joins).then(|| self.members.clone()),
            },
            addresses,
            is_self_healing: self.healing_options.enabled,
            waits_for_all: self.bootstrap.wait_for_all,
            foreign_peers: self.foreign_peers.clone(),
        }
    }
}
