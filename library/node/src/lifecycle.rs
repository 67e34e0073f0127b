//! The lifecycle of a replica. It starts no threads, and receives the time from its driver.
//!
//! ```text
//!   Opening ---> Discovering ---> Running
//!    ^   |            |              |
//!    |   v            v              v      corruption
//!    +------------- Repairing <------+
//! ```
//!
//! A driver calls [`Node::step`] until an engine has started, and then passes inputs to
//! [`Running`]. When that engine must stop, the driver calls [`Node::stop_engine`], waits for the
//! workers, and continues to step, in case a repair follows. The drivers are the Raft thread of
//! `littleraft` and the simulator.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use littleraft_core::{Backoff, Config, Now};
use littleraft_engine::error::{StartError, StopReason, StorageError};
use littleraft_engine::event::Event;
use littleraft_engine::raw::{Kind, RawStateMachine};
use littleraft_engine::storage::Storage;
use littleraft_engine::{Engine, StartingReplica, Workers};
use littleraft_wal::CorruptDirectory;

use crate::bootstrap::{Bootstrap, Directory, Stored};
use crate::corruption::Corruption;
use crate::peer::{PeerReply, SLOW_PROBE};
use crate::repair::{MemberFile, MemberFileWriter, Peers, RepairError, Repairer};
use crate::running::Running;
use crate::staging::staged;
use crate::status::SharedStatus;

/// The limits of the backoff between two attempts at a repair.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The maximum time by which unresponsive peers delay the first start. If they are merely distant,
/// the running replica finds them, and restarts with a longer timeout.
const FIRST_PROBE: Duration = Duration::from_secs(1);
/// The interval between two attempts to start while the bootstrap check fails.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The resources that a driver provides to a [`Node`].
#[allow(clippy::missing_errors_doc)]
pub trait Host<M: RawStateMachine> {
    /// Creates or opens the state machine.
    fn create_machine(&mut self) -> Result<M, StorageError>;
    /// Returns whether the state machine had files before the library first opened it.
    fn has_existing_state(&self) -> bool {
        false
    }
    /// Waits for this long, and returns the addresses from which the replica has been pinged.
    fn listen(&self, _: Duration) -> Vec<String> {
        Vec::new()
    }
    /// Returns the storage, which is not open yet.
    fn storage(&mut self) -> Box<dyn Storage>;
    /// Returns the replies of the peers that respond in time. Fails if the replica is stopping.
    fn probe(
        &self,
        addresses: &BTreeSet<String>,
        timeout: Duration,
    ) -> Result<Vec<PeerReply>, StartError>;
    /// Requests to join the configured cluster, and returns its id.
    fn join(&self) -> Result<u64, StartError>;
    /// Returns the peers for one attempt at a repair.
    fn peers(&self) -> impl Peers;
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
    /// Returns a random id for a new data directory.
    fn new_directory_id(&self) -> u64;
    /// Returns the current time.
    fn now(&self) -> Now;
}

/// The state machine of a replica's lifecycle.
pub struct Node<M: RawStateMachine> {
    state: State<M>,
    status: Arc<SharedStatus>,
    backoff: Backoff,
    bootstrap: Bootstrap,
    repairer: Option<Repairer>,
    probe_timeout: Duration,
    /// Whether each remedy was tried since an engine last started, so that a persistent error
    /// cannot cause an endless loop.
    has_tried_repair: bool,
    has_tried_locally: bool,
}

enum State<M: RawStateMachine> {
    /// The data directory is read next. The state machine is kept after the local remedy.
    Opening(Option<M>),
    /// The cluster is determined next, and the storage is opened.
    Discovering(M, Box<dyn Storage>, Box<Stored>),
    Running(Box<Running<M>>),
    Repairing(PendingRepair),
    Stopped,
}

/// A repair that is retried until the other members allow it to complete.
struct PendingRepair {
    corruption: Corruption,
    /// The error with which the start failed, or `None` if a running replica found the corruption.
    error: Option<StartError>,
    /// The data directory, which the first attempt reads and locks.
    old: Option<Box<CorruptDirectory>>,
}

/// The outcome of [`Node::step`].
pub enum Step {
    /// The next step can follow immediately.
    Continue,
    /// An engine is running.
    Started,
    /// The [check](Bootstrap::check) forbids a bootstrap, for this reason. The next step retries.
    Blocked(String),
    /// A repair has begun.
    FoundCorruption,
    /// The repair is waiting for peers, for this reason. The next step follows after the delay.
    Waiting(String, Duration),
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
        bootstrap: Bootstrap,
        repairer: Option<Repairer>,
        status: Arc<SharedStatus>,
    ) -> Self {
        Self {
            state: State::Opening(None),
            status,
            backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
            bootstrap,
            repairer,
            probe_timeout: FIRST_PROBE,
            has_tried_repair: false,
            has_tried_locally: false,
        }
    }

    /// Takes the next step toward a running engine.
    ///
    /// # Panics
    /// Panics if an engine is running.
    pub fn step(&mut self, host: &mut impl Host<M>) -> Step {
        let step = match mem::replace(&mut self.state, State::Stopped) {
            State::Opening(machine) => self.read_directory(machine, host),
            State::Discovering(machine, storage, stored) => {
                self.open(machine, storage, *stored, host)
            }
            State::Repairing(repair) => Ok(self.attempt(repair, host)),
            State::Stopped => Ok(Step::Failed(StartError::Stopped(self.stop_reason()))),
            State::Running(_) => panic!("engine should have been stopped"),
        };
        step.unwrap_or_else(|error| match Corruption::of_start(&error) {
            Some(corruption) if self.repairer.is_some() && !self.has_tried_repair => {
                self.has_tried_repair = true;
                self.begin(corruption, Some(error))
            }
            _ => Step::Failed(error),
        })
    }

    /// Returns the running state, if the node is in it.
    pub fn running(&self) -> Option<&Running<M>> {
        match &self.state {
            State::Running(running) => Some(running),
            _ => None,
        }
    }

    /// Returns the running state, if the node is in it.
    pub fn running_mut(&mut self) -> Option<&mut Running<M>> {
        match &mut self.state {
            State::Running(running) => Some(running),
            _ => None,
        }
    }

    /// Stops the engine, completes its requests, and begins a repair if the reason is corruption.
    pub fn stop_engine(&mut self, reason: StopReason) {
        self.status.engine_stopped(reason);
        let state = mem::replace(&mut self.state, State::Stopped);
        if let Some(found) = Corruption::of(&self.stop_reason()).filter(|_| self.repairer.is_some())
        {
            self.begin(found, None);
        }
        if let State::Running(running) = state {
            running.stop();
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

    /// Returns whether the next step may wait for a peer.
    pub fn needs_peers(&self) -> bool {
        match (&self.state, &self.repairer) {
            (State::Discovering(_, _, stored), _) => self.bootstrap.needs_peers(stored),
            (State::Repairing(_), Some(repairer)) => !matches!(repairer.member_file(), Ok(None)),
            _ => false,
        }
    }

    /// Returns the state machine if the replica has no cluster, and must be
    /// [configured](Self::configure) before the next step.
    pub fn idle(&self) -> Option<&M> {
        match &self.state {
            State::Discovering(machine, _, stored) if self.bootstrap.is_idle_with(stored) => {
                Some(machine)
            }
            _ => None,
        }
    }

    /// Replaces the settings with which an idle replica finds its cluster.
    pub fn configure(&mut self, bootstrap: Bootstrap) {
        self.bootstrap = bootstrap;
    }

    /// Returns the corruption that is being repaired.
    pub fn corruption(&self) -> Option<&Corruption> {
        match &self.state {
            State::Repairing(repair) => Some(&repair.corruption),
            _ => None,
        }
    }

    fn read_directory(
        &mut self,
        machine: Option<M>,
        host: &mut impl Host<M>,
    ) -> Result<Step, StartError> {
        self.repairer
            .iter()
            .try_for_each(Repairer::check_directory)?;
        let machine = machine.map_or_else(|| host.create_machine(), Ok);
        let machine = machine.map_err(|error| match error {
            StorageError::Corrupt(text) => StartError::CorruptState(text.to_string()),
            error => StartError::Storage(error),
        })?;
        let file = self
            .repairer
            .as_ref()
            .map_or(Ok(None), Repairer::member_file)?;
        // Any of the other initial members may still have the data of the existing cluster.
        self.bootstrap.waits_for_all |= file.is_some();
        let storage = host.storage();
        let identity = storage.identity()?;
        let directory = Directory::of(identity.as_ref(), &machine)?;
        let stored = Box::new(Stored {
            identity,
            directory,
            file,
        });
        self.state = State::Discovering(machine, storage, stored);
        Ok(Step::Continue)
    }

    fn open(
        &mut self,
        mut machine: M,
        storage: Box<dyn Storage>,
        mut stored: Stored,
        host: &mut impl Host<M>,
    ) -> Result<Step, StartError> {
        let (bootstrap, repairer) = (&self.bootstrap, self.repairer.as_ref());
        let is_empty = stored.directory == Directory::Empty;
        if is_empty && host.has_existing_state() && !bootstrap.may_import() {
            return Err(StartError::ExistingState);
        }
        let listen = |time| {
            let sources = host.listen(time).into_iter();
            sources.for_each(|address| bootstrap.foreign_peers.add(address));
        };
        if let Some(time) = bootstrap.listen_time(&stored) {
            listen(time);
        }
        let peers = host.probe(&bootstrap.addresses_to_probe(&stored), self.probe_timeout)?;
        let decision = match bootstrap.decide(&stored, &peers) {
            Ok(decision) => decision,
            Err(reason) => {
                // A sole initial member learns the addresses of its peers only from their pings.
                listen(CHECK_INTERVAL);
                self.probe_timeout = SLOW_PROBE;
                self.state = State::Discovering(machine, storage, Box::new(stored));
                return Ok(Step::Blocked(reason));
            }
        };
        let (directory_id, join) = (host.new_directory_id(), || host.join());
        let expected =
            bootstrap.identify(decision, &mut stored, &peers, repairer, directory_id, join)?;
        let (now, import) = (host.now(), bootstrap.import_token());
        let opened = StartingReplica::open_with(storage, &expected, &mut machine, now, import);
        let replica = match opened {
            Ok(replica) => replica,
            Err(StartError::Storage(StorageError::Corrupt(text)))
                if self.repair_log(&machine, &text) =>
            {
                self.state = State::Opening(Some(machine));
                return Ok(Step::Continue);
            }
            Err(error) => return Err(error),
        };
        let has_lost_log = stored.directory != Directory::Log;
        if let Some(file) = stored
            .file
            .as_mut()
            .filter(|it| has_lost_log && !it.is_repairing())
        {
            file.begin_repair("its data directory was empty".into(), unix_time(host), None);
        }
        let is_recovered = expected.cluster != replica.identity().cluster;
        let started = self.start(replica, machine, stored.file, is_recovered, host);
        Ok(started.map_or_else(Step::Failed, |()| Step::Started))
    }

    fn start(
        &mut self,
        replica: StartingReplica,
        machine: M,
        file: Option<MemberFile>,
        is_recovered: bool,
        host: &mut impl Host<M>,
    ) -> Result<(), StartError> {
        let (bootstrap, status, identity) = (&self.bootstrap, &self.status, replica.identity());
        let config = Config {
            witness: M::Kind::IS_WITNESS,
            ..bootstrap.config(identity)
        };
        let members = bootstrap.first_contacts(identity, is_recovered);
        let repairer = self.repairer.clone();
        let member_file = repairer.map(|it| MemberFileWriter::new(it, identity.clone(), file));
        let (mut engine, mut workers) = host.create_engine(replica, machine, config)?;
        engine.configure_addresses(host.now(), bootstrap.advertised.clone(), &members);
        workers.files.snapshots = staged(workers.snapshots.clone(), workers.applier.machine());
        workers.files.observer = Some(status.observer.clone());
        workers.applier.observer = Some(status.observer.clone());

        let repair = member_file.as_ref().and_then(MemberFileWriter::last_repair);
        status.engine_started(&engine, &workers.applier, repair.clone());
        if let Some(repair) = repair.filter(|it| it.finished_at.is_none()) {
            status.emit(&Event::Repair(repair));
        }
        if let Some(warning) = bootstrap.token_warning(status.get().token_hash) {
            status.emit(&warning);
        }
        host.start_workers(workers, member_file)?;
        let peers = bootstrap.foreign_peers.clone();
        let running = Running::new(
            host.now(),
            engine,
            status.clone(),
            peers,
            self.repairer.is_some(),
        );
        self.state = State::Running(Box::new(running));
        self.has_tried_repair = false;
        self.has_tried_locally = false;
        Ok(())
    }

    /// Returns whether the log was repaired without any peer. This is tried once per start.
    fn repair_log(&mut self, machine: &M, cause: &str) -> bool {
        let (Some(repairer), false) = (
            &self.repairer,
            mem::replace(&mut self.has_tried_locally, true),
        ) else {
            return false;
        };
        let (id, outcome) = (
            self.bootstrap.settings.id,
            repairer.drop_corrupt_prefix(machine),
        );
        match &outcome {
            Ok(true) => {
                tracing::warn!(%id, "dropped corrupt entries that were already applied: {cause}")
            }
            Ok(false) => {}
            Err(error) => tracing::info!(%id, %error, "cannot repair the log locally"),
        }
        matches!(outcome, Ok(true))
    }

    fn begin(&mut self, corruption: Corruption, error: Option<StartError>) -> Step {
        let id = self.bootstrap.settings.id;
        tracing::warn!(%id, "{corruption}; this member attempts a repair");
        self.probe_timeout = SLOW_PROBE;
        self.backoff.reset();
        self.state = State::Repairing(PendingRepair {
            corruption,
            error,
            old: None,
        });
        Step::FoundCorruption
    }

    fn attempt(&mut self, mut repair: PendingRepair, host: &impl Host<M>) -> Step {
        let repairer = self.repairer.as_ref().ok_or(RepairError::Alone);
        let outcome = repairer.and_then(|repairer| {
            let old = match &mut repair.old {
                Some(old) => old,
                unread => unread.insert(Box::new(repairer.inspect()?)),
            };
            repairer.repair(old, &repair.corruption, &host.peers(), unix_time(host))
        });
        match outcome {
            Ok(()) => {
                self.state = State::Opening(None);
                Step::Repaired
            }
            Err(RepairError::Waiting(reason)) => {
                self.publish_waiting(&repair.corruption, reason.clone());
                self.state = State::Repairing(repair);
                Step::Waiting(reason, self.backoff.advance())
            }
            Err(error) => Step::Abandoned(error, repair.error),
        }
    }

    fn publish_waiting(&self, corruption: &Corruption, reason: String) {
        if self.status.stop_reason().is_none() {
            // No engine has run, so only the member file describes the cluster.
            if let Some(Ok(Some(file))) = self.repairer.as_ref().map(Repairer::member_file) {
                self.status
                    .set_cluster(file.identity.cluster, &file.members);
            }
            self.status.engine_stopped(corruption.stop_reason());
        }
        self.status.set_waiting(reason);
    }
}

fn unix_time<M: RawStateMachine>(host: &impl Host<M>) -> Duration {
    Duration::from_nanos(host.now().wall)
}
