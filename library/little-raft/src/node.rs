//! The lifecycle of a replica, without threads, clocks or sockets.
//!
//! ```text
//!   Opening ---> Discovering ---> Running
//!    ^   |            |              |
//!    |   v            v              v      corruption
//!    +------------- Repairing <------+
//! ```
//!
//! A driver calls [`Node::step`] until the storage is open, and then runs an engine on it. If that
//! engine finds corruption, the driver drops it, calls [`Node::repair`] and continues to step. The
//! drivers are the Raft thread (`builder/driver.rs`) and the simulator.

use std::collections::BTreeSet;
use std::mem::{self, Discriminant, discriminant};
use std::time::Duration;

use little_raft_core::{Config, Now};
use little_raft_engine::error::{StartError, StorageError};
use little_raft_engine::raw::{Kind, RawStateMachine};
use little_raft_engine::storage::Storage;
use little_raft_engine::{MissingState, StartingReplica};

use crate::bootstrap::{Bootstrap, Directory, Stored};
use crate::client::request::PeerReply;
use crate::repair::{
    Corruption, HealError, Healing, MemberFileWriter, Peers, PendingRepair, RemotePeers, Work,
};
use crate::staging::staged;

/// The maximum time by which unresponsive peers delay the first start. If they are merely distant,
/// the running replica finds them, and restarts with a longer timeout.
const FIRST_PROBE: Duration = Duration::from_secs(1);

/// The resources that a driver provides to a [`Node`].
#[allow(clippy::missing_errors_doc)]
pub trait Host<M> {
    /// Creates or opens the state machine.
    fn create_machine(&mut self) -> Result<M, StorageError>;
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
    /// Returns a random id for a new data directory.
    fn new_directory_id(&self) -> u64;
    /// Returns the current time.
    fn now(&self) -> Now;
}

/// The state machine of a replica's lifecycle.
pub struct Node<M> {
    state: State<M>,
    bootstrap: Bootstrap,
    healing: Option<Healing>,
    probe_timeout: Duration,
    /// The errors that were repaired since the storage was last opened. Each kind is repaired only
    /// once, so that a persistent error cannot cause an endless loop.
    repaired: Vec<Discriminant<StartError>>,
    has_tried_locally: bool,
}

enum State<M> {
    /// The data directory is read next. A state machine is kept if the repair did not affect it.
    Opening(Option<M>),
    /// The cluster is determined next, and the storage is opened.
    Discovering(M, Box<dyn Storage>, Box<Stored>),
    Running,
    Repairing(PendingRepair<M>),
    Stopped,
}

/// The outcome of [`Node::step`].
pub enum Step<T> {
    /// The next step can follow immediately.
    Continue,
    /// An engine can start.
    Opened(T),
    /// A repair has begun.
    FoundCorruption,
    /// The repair is waiting for peers, for this reason. The next step needs a backoff.
    Waiting(String),
    /// The repair has moved data aside, or has fetched a snapshot.
    Repaired,
    /// The node has stopped, because the repair failed. The second field is the error that the
    /// corruption caused, unless a running engine found it.
    Abandoned(HealError, Option<StartError>),
    /// The node has stopped, because of an error that no repair can resolve.
    Failed(StartError),
}

type NodeStep<M> = Step<Box<Opened<M>>>;

impl<T> Step<T> {
    /// Calls `start` if the storage is open, and leaves any other outcome unchanged.
    pub fn and_then<U>(self, start: impl FnOnce(T) -> Result<U, StartError>) -> Step<U> {
        match self {
            Self::Opened(opened) => start(opened).map_or_else(Step::Failed, Step::Opened),
            Self::Continue => Step::Continue,
            Self::FoundCorruption => Step::FoundCorruption,
            Self::Waiting(reason) => Step::Waiting(reason),
            Self::Repaired => Step::Repaired,
            Self::Abandoned(why, error) => Step::Abandoned(why, error),
            Self::Failed(error) => Step::Failed(error),
        }
    }
}

/// The parts from which a driver starts an engine.
pub struct Opened<M> {
    /// The restored state machine.
    pub machine: M,
    /// The open storage.
    pub replica: StartingReplica,
    /// The configuration, to which the driver adds its limits, its timeouts and a seed.
    pub config: Config,
    /// The writer of the member file, if repairs are possible.
    pub member_file: Option<MemberFileWriter>,
    /// Whether the log belongs to a recovered or restored cluster instead of the configured one.
    pub is_recovered: bool,
}

impl<M: RawStateMachine> Node<M> {
    /// Returns a node that has not opened anything yet. Without `healing`, corruption stops it.
    pub fn new(bootstrap: Bootstrap, healing: Option<Healing>) -> Self {
        Self {
            state: State::Opening(None),
            bootstrap,
            healing,
            probe_timeout: FIRST_PROBE,
            repaired: Vec::new(),
            has_tried_locally: false,
        }
    }

    /// Takes the next step toward a running replica.
    ///
    /// # Panics
    /// Panics if the node is running or has stopped.
    pub fn step(&mut self, host: &mut impl Host<M>) -> NodeStep<M> {
        let step = match mem::replace(&mut self.state, State::Stopped) {
            State::Opening(machine) => self.read_directory(machine, host),
            State::Discovering(machine, storage, stored) => {
                self.open(machine, storage, *stored, host)
            }
            State::Repairing(repair) => Ok(self.attempt(repair, host)),
            State::Running | State::Stopped => panic!("node should be starting"),
        };
        step.unwrap_or_else(|error| match Corruption::of_start(&error) {
            Some(corruption) if self.may_repair(&error) => {
                self.begin(corruption, Some(error), Work::MoveAside(None))
            }
            _ => Step::Failed(error),
        })
    }

    /// Begins a repair, once the engine and its state machine have been dropped.
    pub fn repair(&mut self, corruption: Corruption) {
        self.begin(corruption, None, Work::MoveAside(None));
    }

    /// Returns whether the next step may wait for a peer.
    pub fn needs_peers(&self) -> bool {
        match (&self.state, &self.healing) {
            (State::Discovering(_, _, stored), _) => self.bootstrap.needs_peers(stored),
            (State::Repairing(_), Some(healing)) => !matches!(healing.member_file(), Ok(None)),
            _ => false,
        }
    }

    /// Returns the corruption that is being repaired.
    pub fn corruption(&self) -> Option<&Corruption> {
        match &self.state {
            State::Repairing(repair) => Some(&repair.corruption),
            _ => None,
        }
    }

    /// Returns whether a repair is fetching a snapshot, for which the state machine stays open.
    pub fn is_fetching(&self) -> bool {
        matches!(&self.state, State::Repairing(repair) if matches!(repair.work, Work::Fetch(..)))
    }

    fn read_directory(
        &mut self,
        machine: Option<M>,
        host: &mut impl Host<M>,
    ) -> Result<NodeStep<M>, StartError> {
        self.healing.iter().try_for_each(Healing::check_directory)?;
        let machine = machine.map_or_else(|| host.create_machine(), Ok);
        let machine = machine.map_err(|error| match error {
            StorageError::Corrupt(text) => StartError::CorruptState(text.to_string()),
            error => StartError::Storage(error),
        })?;
        let file = self
            .healing
            .as_ref()
            .map_or(Ok(None), Healing::member_file)?;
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
    ) -> Result<NodeStep<M>, StartError> {
        let (bootstrap, healing) = (&self.bootstrap, self.healing.as_ref());
        let peers = host.probe(&bootstrap.addresses_to_probe(&stored), self.probe_timeout)?;
        let (directory_id, join) = (host.new_directory_id(), || host.join());
        let expected = bootstrap.identify(&mut stored, &peers, healing, directory_id, join)?;
        let replica = match StartingReplica::open(storage, &expected, &mut machine, host.now()) {
            Ok(replica) => replica,
            Err(error) => return self.repair_with(machine, error, host),
        };
        let has_lost_log = stored.directory != Directory::Log;
        if let Some(file) = stored
            .file
            .as_mut()
            .filter(|it| has_lost_log && !it.is_repairing())
        {
            file.begin_repair("its data directory was empty".into(), unix_time(host), None);
        }
        let identity = replica.identity().clone();
        self.state = State::Running;
        self.repaired.clear();
        self.has_tried_locally = false;
        Ok(Step::Opened(Box::new(Opened {
            config: Config {
                witness: M::Kind::IS_WITNESS,
                ..bootstrap.config(&identity)
            },
            is_recovered: expected.cluster != identity.cluster,
            member_file: healing.map(|it| MemberFileWriter::new(it.clone(), identity, stored.file)),
            machine,
            replica,
        })))
    }

    /// Begins a repair that needs the state machine, or returns the error if there is none.
    fn repair_with(
        &mut self,
        machine: M,
        error: StartError,
        host: &mut impl Host<M>,
    ) -> Result<NodeStep<M>, StartError> {
        match &error {
            _ if !self.may_repair(&error) => Err(error),
            StartError::Storage(StorageError::Corrupt(text)) if self.repair_log(&machine, text) => {
                self.state = State::Opening(Some(machine));
                Ok(Step::Continue)
            }
            StartError::Corrupt(text) => {
                let storage = host.storage();
                let identity = storage.identity()?.ok_or_else(|| error.clone())?;
                let mut missing = Box::new(MissingState::open(storage, &identity)?);
                missing.snapshots = staged(missing.snapshots, &machine);
                let corruption = Corruption::State(text.clone());
                Ok(self.begin(corruption, Some(error), Work::Fetch(missing, machine)))
            }
            _ => Err(error),
        }
    }

    /// Returns whether the log was repaired without any peer. This is tried once per start.
    fn repair_log(&mut self, machine: &M, cause: &str) -> bool {
        let (Some(healing), false) = (
            &self.healing,
            mem::replace(&mut self.has_tried_locally, true),
        ) else {
            return false;
        };
        let (id, outcome) = (
            self.bootstrap.settings.id,
            healing.drop_corrupt_prefix(machine),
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

    fn may_repair(&self, error: &StartError) -> bool {
        self.healing.is_some() && !self.repaired.contains(&discriminant(error))
    }

    fn begin(
        &mut self,
        corruption: Corruption,
        error: Option<StartError>,
        work: Work<M>,
    ) -> NodeStep<M> {
        let action = match work {
            Work::Fetch(..) => "fetches the state from another member",
            Work::MoveAside(_) => "attempts a repair",
        };
        tracing::warn!(id = %self.bootstrap.settings.id, "{corruption}; this member {action}");
        self.probe_timeout = RemotePeers::SLOW_PROBE;
        self.repaired.extend(error.as_ref().map(discriminant));
        self.state = State::Repairing(PendingRepair {
            corruption,
            error,
            work,
        });
        Step::FoundCorruption
    }

    fn attempt(&mut self, mut repair: PendingRepair<M>, host: &impl Host<M>) -> NodeStep<M> {
        let healing = self.healing.as_ref().ok_or(HealError::Alone);
        match healing.and_then(|it| repair.attempt(it, &host.peers(), unix_time(host))) {
            Ok(()) => {
                self.state = State::Opening(match repair.work {
                    Work::Fetch(_, machine) => Some(machine),
                    Work::MoveAside(_) => None,
                });
                Step::Repaired
            }
            Err(HealError::Waiting(reason)) => {
                self.state = State::Repairing(repair);
                Step::Waiting(reason)
            }
            Err(error) => Step::Abandoned(error, repair.error),
        }
    }
}

fn unix_time<M>(host: &impl Host<M>) -> Duration {
    Duration::from_nanos(host.now().wall)
}
