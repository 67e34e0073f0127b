//! The real disk, clock and peers of a [`Node`](littleraft_node::Node).

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use littleraft_core::{Config, Now};
use littleraft_engine::error::{StartError, StopReason, StorageError};
use littleraft_engine::raw::{Kind, RawStateMachine};
use littleraft_engine::storage::Storage;
use littleraft_engine::{ApplierConfig, Engine, StartingReplica, Workers};
use littleraft_node::{
    Bootstrap, Host, MemberFileWriter, PeerReply, Peers, Settings, WalStorage, clock, random,
};

use super::Builder;
use crate::client::request::JoinRequest;
use crate::client::{RemotePeers, join};
use crate::runtime::{Background, Runtime};

/// Witnesses use small segments, because they store little data and may have small disks.
const WITNESS_SEGMENT_BYTES: u64 = 4 << 20;

/// Creates or opens a state machine, given its directory.
pub(super) type Factory<M> = Box<dyn FnMut(&Path) -> Result<M, StorageError> + Send>;

pub(super) struct RealHost<M: RawStateMachine> {
    pub(super) settings: Builder<M>,
    pub(super) factory: Factory<M>,
    /// The started transport.
    pub(super) peers: RemotePeers,
    pub(super) runtime: Arc<Runtime<M>>,
    /// The background work of an engine that has started, until the Raft thread runs it.
    pub(super) background: Option<Background<M>>,
}

impl<M: RawStateMachine> RealHost<M> {
    pub(super) fn before_repair(&mut self) {
        if let Some(hook) = &mut self.settings.before_repair {
            hook();
        }
    }
}

impl<M: RawStateMachine> Host<M> for RealHost<M> {
    fn create_machine(&mut self) -> Result<M, StorageError> {
        if self.settings.owns_state_dir {
            self.settings.prepare_state_dir()?;
        }
        (self.factory)(&self.settings.chosen_state_dir())
    }

    fn has_existing_state(&self) -> bool {
        self.settings.has_existing_state
    }

    fn listen(&self, time: Duration) -> Vec<String> {
        self.settings.stopping.wait(time);
        self.runtime.invitations(Duration::ZERO).sources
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

    fn create_engine(
        &mut self,
        replica: StartingReplica,
        machine: M,
        mut config: Config,
    ) -> Result<(Engine<M>, Workers<M>), StartError> {
        let settings = &self.settings;
        let (mut engine, mut applier) = (settings.engine, ApplierConfig::default());
        let is_durable = M::Kind::last_persisted(&machine).is_some();
        settings
            .options
            .configure(is_durable, &mut config, &mut engine, &mut applier);
        (config.timing, config.seed, engine.random) = (settings.timing, random(), random() as u32);
        let max_message_bytes = self.peers.0.cluster.max_message_bytes() / 2;
        config.max_message_bytes = config.max_message_bytes.min(max_message_bytes);
        let (engine, workers) = replica.begin(machine, config, engine, applier, self.now())?;
        self.runtime.open();
        Ok((engine, workers))
    }

    fn start_workers(
        &mut self,
        workers: Workers<M>,
        member_file: Option<MemberFileWriter>,
    ) -> Result<(), StartError> {
        let (settings, peers) = (&self.settings, self.peers.clone());
        let started = self.runtime.start(
            workers,
            peers,
            member_file.map(|it| (it, settings.plan_bootstrap())),
        );
        self.background = Some(started.map_err(|error| StartError::Thread(error.into()))?);
        Ok(())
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
            members: self.members.clone(),
            wait_for_members: self.bootstrap.wait_for_members,
            is_idle: self.is_idle,
            imports: self.imports,
            advertised: self.address.clone(),
            addresses,
            is_self_healing: self.repair_options.enabled,
            waits_for_all: self.bootstrap.wait_for_all,
            check: self.bootstrap_check.clone(),
            foreign_peers: self.foreign_peers.clone(),
        }
    }
}
