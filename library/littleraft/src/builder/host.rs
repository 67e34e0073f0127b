//! The real disk, clock and transport of a [`Node`](crate::lifecycle::Node).

use std::path::Path;
use std::sync::Arc;

use littleraft_core::{Config, Message, Now};
use littleraft_engine::error::{StartError, StorageError};
use littleraft_engine::join::Settings;
use littleraft_engine::raw::{Kind, RawStateMachine};
use littleraft_engine::storage::Storage;
use littleraft_engine::{ApplierConfig, Engine, StartingReplica, Workers};
use littleraft_wal::Options;

use super::Builder;
use crate::clock;
use crate::lifecycle::{Host, StopMarker};
use crate::random::random;
use crate::repair::MemberFileWriter;
use crate::runtime::{Background, Runtime};
use crate::storage::wal::WalStorage;
use crate::transport::Cluster;

/// Witnesses use small segments, because they store little data and may have small disks.
const WITNESS_SEGMENT_BYTES: u64 = 4 << 20;

/// Creates or opens a state machine, given its directory.
pub(super) type Factory<M> = Box<dyn FnMut(&Path) -> Result<M, StorageError> + Send>;

pub(super) struct RealHost<M: RawStateMachine> {
    pub(super) settings: Builder<M>,
    pub(super) factory: Factory<M>,
    /// The started transport.
    pub(super) cluster: Arc<dyn Cluster>,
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
        (self.factory)(&self.settings.chosen_state_dir())
    }

    fn storage(&mut self) -> Box<dyn Storage> {
        let dir = self.settings.chosen_data_dir();
        let mut options = Options::default();
        if M::Kind::IS_WITNESS {
            options.segment_bytes = WITNESS_SEGMENT_BYTES;
        }
        if let Some(bytes) = self.settings.config.segment_bytes {
            options.segment_bytes = bytes;
        }
        options.leaves_room = !M::Kind::IS_DURABLE && !M::Kind::IS_WITNESS;
        Box::new(WalStorage::on(self.settings.chosen_disk(), dir, options))
    }

    fn send(&mut self, address: &str, message: Box<Message>) {
        self.runtime.send(&self.cluster, address, message);
    }

    fn create_engine(
        &mut self,
        replica: StartingReplica,
        machine: M,
        mut config: Config,
    ) -> Result<(Engine<M>, Workers<M>), StartError> {
        let settings = &self.settings;
        let (mut engine, mut applier) = (settings.engine, ApplierConfig::default());
        settings
            .config
            .configure(M::Kind::IS_DURABLE, &mut config, &mut engine, &mut applier);
        (config.timing, config.seed, engine.random) = (settings.timing, random(), random() as u32);
        let max_message_bytes = self.cluster.max_message_bytes() / 2;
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
        let started = self
            .runtime
            .start(workers, self.cluster.clone(), member_file);
        self.background =
            Some(started.map_err(|error| StartError::io("cannot spawn a thread", error))?);
        Ok(())
    }

    fn random(&mut self) -> u64 {
        random()
    }

    fn now(&self) -> Now {
        clock::now()
    }
}

impl<M: RawStateMachine> Builder<M> {
    pub(super) fn stop_marker(&self) -> StopMarker {
        StopMarker {
            disk: self.chosen_disk(),
            dir: self.chosen_data_dir(),
        }
    }

    pub(super) fn node_settings(&self, max_message_bytes: usize) -> Settings {
        Settings {
            id: self.id,
            address: self.own_address(),
            token: self.config.token.clone(),
            mode: self.mode,
            members: self.members.clone(),
            join_at: self.join_at.clone(),
            cluster: self.config.cluster_id,
            imports: self.imports,
            // The state shares one entry with the first membership.
            max_initial_state_bytes: max_message_bytes / 2,
            check: self.bootstrap_check.clone(),
            timeout: self.config.timeout,
        }
    }
}
