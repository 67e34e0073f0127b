//! The lifecycle of a replica. It starts no threads, and receives the time from its driver.
//!
//! ```text
//!   Opening    the log names a cluster -> Running;  it names none -> Joining;  corrupt -> Corrupt
//!   Joining    admitted -> Running;  with a state but no log -> Corrupt;  corrupt -> Opening
//!   Running    corruption was found -> Corrupt
//!   Corrupt    not admitted yet -> Joining;  admitted -> Opening
//! ```
//!
//! The old data is moved aside on the way back to `Opening`.
//!
//! A driver calls [`Node::step`] until an engine has started, and then steps that engine. When it
//! must stop, the driver calls [`Node::stop_engine`], waits for the workers, and continues to step
//! the node, in case a repair follows. The drivers are the Raft thread and the simulator.
//! `joining.rs` contains the steps without a cluster.

mod joining;
mod stop_marker;
#[cfg(test)]
mod tests;

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use littleraft_core::{Config, Identity, Message, Now};
use littleraft_engine::error::{JoinError, StartError, StopReason, StorageError};
use littleraft_engine::event::Event;
use littleraft_engine::join::{Admission, Joiner, Requests, Settings};
use littleraft_engine::raw::{Kind, RawStateMachine};
use littleraft_engine::storage::Storage;
use littleraft_engine::{
    Corruption, Engine, EngineInput, OpenLog, StartingReplica, Workers, newest_membership,
};

use self::joining::{Local, PendingRepair};
pub use self::stop_marker::StopMarker;
use crate::repair::{MemberFile, MemberFileWriter, RepairError, Repairer};
use crate::status::shared::SharedStatus;
use crate::storage::staging::staged;

/// The resources that a driver provides to a [`Node`].
#[allow(clippy::missing_errors_doc)]
pub trait Host<M: RawStateMachine> {
    /// Creates or opens the state machine.
    fn create_machine(&mut self) -> Result<M, StorageError>;
    /// Returns the storage, which is not open yet.
    fn storage(&mut self) -> Box<dyn Storage>;
    /// Sends a message of a replica that has no engine.
    fn send(&mut self, address: &str, message: Box<Message>);
    /// Calls [`StartingReplica::begin`] with the host's limits, timeouts and seed. The host must
    /// queue inputs for the engine from now on.
    fn create_engine(
        &mut self,
        replica: StartingReplica,
        machine: M,
        config: Config,
    ) -> Result<(Engine<M>, Workers<M>), StartError>;
    /// Starts the workers of that engine. There is a member file if repairs are possible.
    fn start_workers(
        &mut self,
        workers: Workers<M>,
        member_file: Option<MemberFileWriter>,
    ) -> Result<(), StartError>;
    /// Returns a random, nonzero id for a data directory, a process or a cluster.
    fn random(&mut self) -> u64;
    /// Returns the current time.
    fn now(&self) -> Now;
}

/// The state machine of a replica's lifecycle.
pub struct Node<M: RawStateMachine> {
    state: State<M>,
    status: Arc<SharedStatus>,
    settings: Settings,
    repairer: Option<Repairer>,
    stop_marker: StopMarker,
    requests: Requests<M>,
    /// Whether each remedy was tried since an engine last started, so that a persistent error
    /// cannot cause an endless loop.
    has_tried_repair: bool,
    has_tried_locally: bool,
}

littleraft_core::impl_debug!(Node<M: RawStateMachine> { settings });

enum State<M: RawStateMachine> {
    /// The storage is opened next. The state machine is kept after the local remedy, and the
    /// admission after the old data was moved aside.
    Opening(Option<M>, Option<Admission>),
    Joining(Box<(Joiner, Local<M>)>),
    Running(Box<Engine<M>>),
    /// The corrupt directory is read next.
    Corrupt(PendingRepair),
    Stopped,
}

/// The outcome of [`Node::step`].
#[derive(Debug)]
pub enum Step {
    /// The next step can follow immediately.
    Continue,
    /// An engine is running.
    Started,
    /// The replica has not entered a cluster, for this reason. The next step follows at the next
    /// input, or at the [deadline](Node::deadline).
    Waiting(JoinError),
    /// A repair has begun, and the state machine has been dropped.
    FoundCorruption,
    /// The repair has moved the data aside.
    Repaired,
    /// The node has stopped, because the repair failed. The second field is the error that the
    /// corruption caused, unless a running engine found it.
    Abandoned(RepairError, Option<StartError>),
    /// The node has stopped, because of an error that no repair can resolve.
    Failed(StartError),
}

impl<M: RawStateMachine> Node<M> {
    /// Returns a node that has not opened anything yet. Without `repairer`, corruption stops it.
    pub fn new(
        settings: Settings,
        repairer: Option<Repairer>,
        stop_marker: StopMarker,
        status: Arc<SharedStatus>,
    ) -> Self {
        Self {
            state: State::Opening(None, None),
            status,
            settings,
            repairer,
            stop_marker,
            requests: Requests::default(),
            has_tried_repair: false,
            has_tried_locally: false,
        }
    }

    /// Takes the next step toward a running engine.
    ///
    /// # Panics
    /// Panics if an engine is running, or if there are inputs but no [deadline](Self::deadline).
    pub fn step(
        &mut self,
        host: &mut impl Host<M>,
        inputs: impl IntoIterator<Item = EngineInput<M>>,
    ) -> Step {
        let mut inputs = inputs.into_iter();
        let step = match mem::replace(&mut self.state, State::Stopped) {
            State::Opening(machine, admission) => self.open(machine, admission, host),
            State::Joining(joining) => self.join(joining, &mut inputs, host),
            State::Corrupt(repair) => Ok(self.inspect(repair, host)),
            State::Stopped => Ok(Step::Failed(StartError::Stopped(self.stop_reason()))),
            State::Running(_) => panic!("engine should have been stopped"),
        };
        assert!(inputs.next().is_none(), "only a joining node takes inputs");
        step.unwrap_or_else(|error| match Corruption::of_start(&error) {
            Some(corruption) if self.repairer.is_some() && !self.has_tried_repair => {
                self.has_tried_repair = true;
                self.begin_repair(corruption, Some(error), None)
            }
            _ => Step::Failed(error),
        })
    }

    /// Returns the monotonic time of the next step, if the node is joining and takes inputs.
    pub fn deadline(&self) -> Option<u64> {
        match &self.state {
            State::Joining(joining) => Some(joining.0.next_round),
            _ => None,
        }
    }

    /// Returns the engine, if it is running.
    pub fn engine(&self) -> Option<&Engine<M>> {
        match &self.state {
            State::Running(engine) => Some(engine),
            _ => None,
        }
    }

    /// Returns the engine, if it is running.
    pub fn engine_mut(&mut self) -> Option<&mut Engine<M>> {
        match &mut self.state {
            State::Running(engine) => Some(engine),
            _ => None,
        }
    }

    /// Stops the engine, completes its requests, and begins a repair if the reason is corruption.
    pub fn stop_engine(&mut self, reason: StopReason) {
        self.status.engine_stopped(reason);
        self.stop_marker.record(&self.stop_reason());
        let state = mem::replace(&mut self.state, State::Stopped);
        if let Some(found) = Corruption::of(&self.stop_reason()).filter(|_| self.repairer.is_some())
        {
            self.begin_repair(found, None, None);
        }
        if let State::Running(mut engine) = state {
            let is_removed = self.stop_reason() == StopReason::Removed;
            engine
                .stop(self.status.unavailable(), is_removed)
                .wake_all();
        }
    }

    /// Returns why the last engine has stopped, or why none could start.
    pub fn stop_reason(&self) -> StopReason {
        self.status.stop_reason().unwrap_or(StopReason::Requested)
    }

    /// Returns the status, which outlives the node.
    pub fn status(&self) -> &Arc<SharedStatus> {
        &self.status
    }

    /// Returns the state machine of a joining replica, unless it was dropped for a repair.
    pub fn machine(&self) -> Option<&M> {
        match &self.state {
            State::Joining(joining) => joining.1.machine(),
            _ => None,
        }
    }

    /// Returns the corruption that is being repaired.
    pub fn corruption(&self) -> Option<&Corruption> {
        match &self.state {
            State::Corrupt(repair) => Some(&repair.corruption),
            State::Joining(joining) => joining.1.corruption(),
            _ => None,
        }
    }

    fn open(
        &mut self,
        machine: Option<M>,
        admission: Option<Admission>,
        host: &mut impl Host<M>,
    ) -> Result<Step, StartError> {
        // Detect an unmounted volume before the state machine creates its files.
        self.member_file()?;
        self.stop_marker.check()?;
        let machine = machine.map_or_else(|| host.create_machine(), Ok);
        let machine = machine.map_err(|error| match error {
            StorageError::Corrupt(text) => StartError::CorruptState(text.to_string()),
            error => StartError::Storage(error),
        })?;
        let admitted = admission.as_ref().map(|it| it.id.directory_id);
        let new = Identity {
            cluster: 0,
            replica: self.settings.id,
            directory_id: admitted.unwrap_or_else(|| host.random()),
        };
        let log = match OpenLog::open(host.storage(), &new) {
            Err(StartError::Storage(StorageError::Corrupt(text)))
                if self.repair_log(&machine, &text) =>
            {
                self.state = State::Opening(Some(machine), None);
                return Ok(Step::Continue);
            }
            opened => opened?,
        };
        let identity = log.opened.identity;
        match admission.filter(|it| it.id == identity.member_id()) {
            _ if identity.cluster != 0 => self.start(machine, log, self.own_member_file()?, host),
            Some(admission) => self.enter(machine, log, &admission, host),
            None => self.begin_join(machine, log, host),
        }
    }

    /// Starts the engine of a replica whose log names a cluster.
    fn start(
        &mut self,
        mut machine: M,
        log: OpenLog,
        file: Option<MemberFile>,
        host: &mut impl Host<M>,
    ) -> Result<Step, StartError> {
        let identity = log.opened.identity;
        let membership = newest_membership(&log.opened.restored);
        self.settings.check_cluster(identity.cluster)?;
        let id = identity.member_id();
        for warning in self.settings.check_membership(id, &membership)? {
            self.status.observer.warn(warning.into());
        }
        let initial_state = log.initial_state(&machine, self.settings.max_initial_state_bytes)?;
        let replica = match StartingReplica::restore(log, &mut machine) {
            Err(StartError::Storage(StorageError::Corrupt(text)))
                if self.repair_log(&machine, &text) =>
            {
                self.state = State::Opening(Some(machine), None);
                return Ok(Step::Continue);
            }
            restored => restored?,
        };
        let config = Config {
            witness: M::Kind::IS_WITNESS,
            initial_state,
            ..Config::new(&identity, host.random())
        };
        let started = self.start_engine(replica, machine, config, file, host);
        Ok(started.map_or_else(Step::Failed, |()| Step::Started))
    }

    fn start_engine(
        &mut self,
        replica: StartingReplica,
        machine: M,
        config: Config,
        file: Option<MemberFile>,
        host: &mut impl Host<M>,
    ) -> Result<(), StartError> {
        let (settings, status, identity) = (&self.settings, &self.status, *replica.identity());
        let (mut engine, mut workers) = host.create_engine(replica, machine, config)?;
        engine.configure_addresses(host.now(), &settings.address, &settings.members);
        workers.files.snapshots = staged(workers.snapshots.clone(), workers.applier.machine());
        workers.files.observer = Some(status.observer.clone());
        workers.applier.observer = Some(status.observer.clone());

        let repairer = self.repairer.clone();
        let mut member_file = repairer.map(|it| MemberFileWriter::new(it, identity, file));
        let repair = member_file.as_ref().and_then(MemberFileWriter::last_repair);
        status.engine_started(&engine, &workers.applier, repair.clone());
        if let Some(repair) = repair.filter(|it| it.finished_at.is_none()) {
            status.emit(&Event::Repair(repair));
        }
        // The file must exist before the replica can lose anything that matters.
        if let Some(writer) = &mut member_file {
            writer.record(status, unix_time(host));
            engine.enable_repairs();
        }
        host.start_workers(workers, member_file)?;
        let now = host.now();
        self.requests
            .take(now.monotonic)
            .for_each(|request| engine.handle(now, request));
        self.state = State::Running(Box::new(engine));
        self.has_tried_repair = false;
        self.has_tried_locally = false;
        Ok(())
    }

    fn member_file(&self) -> Result<Option<MemberFile>, StartError> {
        self.repairer
            .as_ref()
            .map_or(Ok(None), Repairer::member_file)
    }

    fn own_member_file(&self) -> Result<Option<MemberFile>, StartError> {
        Ok(self
            .member_file()?
            .filter(|file| file.identity.replica == self.settings.id))
    }

    /// Returns whether the log was repaired without any peer. This is tried once per start.
    fn repair_log(&mut self, machine: &M, cause: &str) -> bool {
        let (Some(repairer), false) = (
            &self.repairer,
            mem::replace(&mut self.has_tried_locally, true),
        ) else {
            return false;
        };
        let (id, outcome) = (self.settings.id, repairer.drop_corrupt_prefix(machine));
        match &outcome {
            Ok(true) => {
                tracing::warn!(%id, "dropped corrupt entries that were already applied: {cause}")
            }
            Ok(false) => {}
            Err(error) => tracing::info!(%id, %error, "cannot repair the log locally"),
        }
        matches!(outcome, Ok(true))
    }

    fn begin_repair(
        &mut self,
        corruption: Corruption,
        error: Option<StartError>,
        admission: Option<Admission>,
    ) -> Step {
        tracing::warn!(id = %self.settings.id, "{corruption}; this member attempts a repair");
        self.state = State::Corrupt(PendingRepair {
            corruption,
            error,
            admission,
        });
        Step::FoundCorruption
    }
}

fn unix_time<M: RawStateMachine>(host: &impl Host<M>) -> Duration {
    Duration::from_nanos(host.now().wall)
}
