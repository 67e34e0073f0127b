//! Builds a replica's components from its storage and state machine, for both the runtime and the
//! simulator.

use std::sync::Arc;

use littleraft_core::{Config, Identity, Now};

use crate::callback::read_only;
use crate::config::EngineConfig;
use crate::engine::Engine;
use crate::error::StartError;
use crate::file_worker::FileWorker;
use crate::log_writer::LogWriter;
use crate::machine::applier::{Applier, ApplierConfig};
use crate::machine::replicated::Replicated;
use crate::raw::{Kind, RawStateMachine};
use crate::startup::open_log::OpenLog;
use crate::startup::reconcile::{Reconciled, newest_membership, recover};
use crate::storage::{Opened, SnapshotFiles, Storage};

/// A starting replica whose storage is open and whose state machine has been restored.
pub struct StartingReplica {
    storage: Box<dyn Storage>,
    snapshots: Arc<dyn SnapshotFiles>,
    opened: Opened,
    recovery: Reconciled,
}

littleraft_core::impl_debug!(StartingReplica);

/// The components that perform the blocking work of an [`Engine`].
pub struct Workers<M: RawStateMachine> {
    /// Appends to the log.
    pub log: LogWriter,
    /// Reads entries and stores snapshot chunks.
    pub files: FileWorker,
    /// Applies committed entries.
    pub applier: Applier<M>,
    /// Stores snapshots.
    pub snapshots: Arc<dyn SnapshotFiles>,
}

littleraft_core::impl_debug!(Workers<M: RawStateMachine>);

impl StartingReplica {
    /// Restores `machine` to the state in a log that belongs to a cluster.
    ///
    /// # Errors
    ///
    /// Fails if the storage, a snapshot or the state machine fails, or if they are inconsistent
    /// with each other.
    pub fn restore<M: RawStateMachine>(log: OpenLog, machine: &mut M) -> Result<Self, StartError> {
        let OpenLog {
            mut storage,
            opened,
        } = log;
        check_role::<M>(&opened)?;
        let snapshots = storage.snapshots();
        let mut recovery = recover(machine, &opened, &*snapshots)?;
        if let Some(reset) = recovery.reset.take() {
            storage.append(&[reset])?;
        }
        Ok(Self {
            storage,
            snapshots,
            opened,
            recovery,
        })
    }

    /// Returns the replica's identity.
    pub fn identity(&self) -> &Identity {
        &self.opened.identity
    }

    /// Builds the components. `machine` must be the one that was passed to [`restore`](Self::restore).
    ///
    /// # Errors
    ///
    /// Fails if the Raft configuration is invalid.
    pub fn begin<M: RawStateMachine>(
        self,
        machine: M,
        config: Config,
        engine: EngineConfig,
        applier: ApplierConfig,
        now: Now,
    ) -> Result<(Engine<M>, Workers<M>), StartError> {
        let Reconciled {
            restored,
            at,
            sessions,
            ..
        } = self.recovery;
        let newest = self.opened.snapshots.last().cloned();
        let saved = self.opened.snapshots.iter().map(|base| base.position.index);
        let mut engine = Engine::new(config, engine, restored, at.position.index, saved, now)?;
        if !matches!(read_only("digest", || machine.digest()), Ok(None)) {
            engine.compare_digests();
        }
        let (reader, snapshots) = (self.storage.reader(), self.snapshots);
        let mut state = Replicated::new(machine, at, sessions, applier.max_sessions);
        state.compare_digests(engine.raft().config().process, applier.stop_on_divergence);
        let applier = Applier::new(
            self.opened.identity.replica,
            state,
            applier,
            reader.clone(),
            snapshots.clone(),
            newest,
        );
        engine.health.is_encoding = applier.is_encoding.clone();
        let workers = Workers {
            files: FileWorker::new(reader, snapshots.clone()),
            applier,
            snapshots,
            log: LogWriter::new(self.storage),
        };
        Ok((engine, workers))
    }
}

/// Checks that the replica is started in the role that it has in the membership: witness or full
/// replica.
fn check_role<M: RawStateMachine>(opened: &Opened) -> Result<(), StartError> {
    let id = opened.identity.replica;
    let members = newest_membership(&opened.restored);
    // While a replica catches up, its membership may still list a former replica with the same id.
    let own = members.member(id);
    let own = own.filter(|_| members.contains(opened.identity.member_id()));
    match own.map(|member| member.witness) {
        Some(is_witness) if is_witness != M::Kind::IS_WITNESS => {
            Err(StartError::RoleMismatch { id, is_witness })
        }
        _ => Ok(()),
    }
}
