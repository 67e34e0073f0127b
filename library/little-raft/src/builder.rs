//! From a description to a running replica. `checks.rs` finds what contradicts itself, `joining.rs` asks the group
//! to join, `healing.rs` starts a member that has lost data, and `supervisor.rs` restarts it after a repair.

mod checks;
mod cluster;
mod healing;
mod joining;
mod relay;
mod state_dir;
mod supervisor;

use little_raft_engine::raw::Kind;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use little_raft_core::{Config, Identity, Member, Message, ReplicaId, Timing};
#[cfg(feature = "net")]
use little_raft_net::Tls;

use self::relay::Relay;
use self::state_dir::Layout;
use self::supervisor::{Started, Supervisor};
use crate::clock;
use crate::heal::keeper::MarkKeeper;
use crate::heal::{Healing, Interrupt};
use crate::options::{BootstrapOptions, HealingOptions, Options};
#[cfg(feature = "internals")]
use crate::partition::Partition;
use crate::random::random;
#[cfg(feature = "recorder")]
use crate::recorder::RecordFiles;
use crate::replica::Replica;
use crate::runtime::{Keepers, RecordKeeper, Runtime};
use crate::skip_notes::Notes;
use crate::transport::Cluster;
use crate::witness::Witness;
use little_raft_engine::error::{StartError, StorageError};
use little_raft_engine::event::{Event, Listener, Observer};
use little_raft_engine::identity::{cluster_id, is_bootstrapped_by};
use little_raft_engine::raw::{DurableStateMachine, InMemory, RawStateMachine};
use little_raft_engine::storage::Storage;
use little_raft_engine::{ApplierConfig, EngineConfig};

impl<M: RawStateMachine> Replica<M> {
    /// Returns a builder for the replica with this id, which is unique in its cluster and not 0.
    pub fn builder(id: impl Into<ReplicaId>) -> Builder<M> {
        Builder::new(id.into())
    }
}

/// Configures and starts a [`Replica`]. Every setting has a default, except that a replica needs
/// either [`members`](Self::members) or [`join`](Self::join).
#[must_use = "nothing runs before `start`"]
pub struct Builder<M> {
    id: ReplicaId,
    members: Vec<Member>,
    /// The members belong to a group to join, which may have other initial members.
    joins: bool,
    /// The addresses of members of the cluster to join.
    join_at: Vec<String>,
    /// Where peers reach this replica, if it may be another address than the recorded one.
    address: Option<String>,
    bootstrap: BootstrapOptions,
    options: Options,
    data_dir: Option<PathBuf>,
    healing_options: HealingOptions,
    /// Derived from the other settings at the start.
    healing: Option<Healing>,
    layout: Option<Layout>,
    /// Replaces the state machine's version when a diverged state is repaired.
    release: Option<String>,
    before_repair: Option<Box<dyn FnMut() + Send>>,
    interrupt: Interrupt,
    /// Owns the custom cluster from the start on. `cluster` is then a link to it.
    relay: Option<Relay>,
    listen: Vec<String>,
    #[cfg(feature = "net")]
    tls: Option<Tls>,
    timing: Timing,
    engine: EngineConfig,
    applier: ApplierConfig,
    storage: Option<Box<dyn Storage>>,
    cluster: Option<Arc<dyn Cluster>>,
    #[cfg(feature = "internals")]
    partition: Option<Partition>,
    listener: Option<Listener>,
    adjust: Option<Box<dyn Fn(&mut Config) + Send>>,
    machine: PhantomData<fn(M)>,
}

/// A piece of a snapshot.
const PIECE_BYTES: usize = 512 << 10;
const PIECE_BYTES_MIN: usize = 1 << 10;

impl<M: RawStateMachine> Builder<M> {
    fn new(id: ReplicaId) -> Self {
        Self {
            id,
            members: Vec::new(),
            joins: false,
            join_at: Vec::new(),
            address: None,
            bootstrap: BootstrapOptions::default(),
            options: Options::default(),
            data_dir: None,
            healing_options: HealingOptions::default(),
            healing: None,
            layout: None,
            release: None,
            before_repair: None,
            interrupt: Interrupt::default(),
            relay: None,
            listen: Vec::new(),
            #[cfg(feature = "net")]
            tls: None,
            timing: Timing::default(),
            engine: EngineConfig::default(),
            applier: ApplierConfig::default(),
            storage: None,
            cluster: None,
            #[cfg(feature = "internals")]
            partition: None,
            listener: None,
            adjust: None,
            machine: PhantomData,
        }
    }

    /// Sets the id and the address of each initial member, including this replica.
    ///
    /// Pass the same list on every initial member and at every start, even after the membership has
    /// changed. The addresses must be reachable by the other replicas, so use
    /// [`listen`](Self::listen) to bind to `0.0.0.0`.
    pub fn members<I, A>(mut self, members: impl IntoIterator<Item = (I, A)>) -> Self
    where
        I: Into<ReplicaId>,
        A: Into<String>,
    {
        let members = members.into_iter();
        self.members = members.map(|(id, at)| Member::voter(id, at)).collect();
        self
    }

    /// Joins the running cluster that has members at `addresses`, instead of bootstrapping one.
    ///
    /// At its first start, the replica requests to be added as a learner, and becomes a voter once
    /// it has caught up. If [`change_members`](Replica::change_members) has already added its id,
    /// it takes that place. `start` tries these addresses and those of any other
    /// [`members`](Self::members) until the [`join_timeout`](BootstrapOptions::join_timeout),
    /// unless the cluster rejects the replica. Later starts find the members in the storage.
    ///
    /// The replica's own address comes from [`address`](Self::address), or else from its entry in
    /// `members`. A custom transport must implement [`Cluster::request`]. See also
    /// [`wait_to_be_added`](BootstrapOptions::wait_to_be_added).
    ///
    /// ```no_run
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use little_raft::Replica;
    /// let fourth = Replica::builder(4)
    ///     .join(["10.0.0.1:7001", "10.0.0.2:7001"])
    ///     .address("10.0.0.4:7001")
    ///     .start(Counter::default)?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn join(mut self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.joins = true;
        self.join_at = addresses.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the address at which the other replicas reach this one, a `host:port` for TCP. Defaults
    /// to its address in the membership.
    ///
    /// With TCP, a replica may also restart at a new address. Its peers use that as soon as it
    /// responds there, and the cluster records it once the old address has been silent for ten
    /// election timeouts. Leave the list of initial [`members`](Self::members) unchanged.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.address = Some(address.into());
        self
    }

    /// Sets the directory for the log, the snapshots and the state of a durable state machine.
    /// Defaults to `little-raft-<id>` in the working directory.
    pub fn data_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(dir.into());
        self
    }

    /// Binds the built-in transport to `address`, such as `0.0.0.0:7001`, instead of the replica's
    /// own address. Call it repeatedly to listen on several addresses.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.listen.push(address.into());
        self
    }

    /// Enables mutual TLS on the built-in transport. Either all replicas use TLS or none do. It
    /// requires the feature `tls`.
    ///
    /// ```no_run
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use little_raft::Replica;
    /// # let members = [(1, "10.0.0.1:7001")];
    /// use little_raft::config::Tls;
    ///
    /// # #[cfg(feature = "tls")]
    /// let replica = Replica::builder(1)
    ///     .members(members)
    ///     .tls(Tls::from_files("replica.pem", "replica.key", "ca.pem"))
    ///     .start(Counter::default)?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "net")]
    pub fn tls(mut self, certificates: Tls) -> Self {
        self.tls = Some(certificates);
        self
    }

    /// Sets the heartbeat interval and the election timeout, which default to 50 ms and 400 ms. Use
    /// the same values on all replicas. [`Replica::set_timing`] overrides them. Starting fails
    /// if [`Timing::check`] rejects them.
    pub fn timing(mut self, timing: Timing) -> Self {
        self.timing = timing;
        self
    }

    /// Changes limits and other settings that rarely need tuning.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let builder = builder();
    /// let replica = builder
    ///     .options(|options| options.timeout = std::time::Duration::from_secs(30))
    ///     .start(Counter::default)?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn options(mut self, change: impl FnOnce(&mut Options)) -> Self {
        change(&mut self.options);
        self
    }

    /// Changes how the replica bootstraps or joins a cluster, in the same way as
    /// [`options`](Self::options).
    pub fn bootstrap(mut self, change: impl FnOnce(&mut BootstrapOptions)) -> Self {
        change(&mut self.bootstrap);
        self
    }

    /// Uses a custom [`Storage`] instead of the built-in write-ahead log.
    pub fn storage(mut self, storage: impl Storage) -> Self {
        self.storage = Some(Box::new(storage));
        self
    }

    /// Talks through a cluster of your own.
    pub fn cluster(mut self, cluster: impl Cluster) -> Self {
        self.cluster = Some(Arc::new(cluster));
        self
    }

    /// Calls `listener` for each [`Event`], for example to export metrics. All but the most frequent
    /// events are also logged.
    ///
    /// The listener runs on the replica's own threads, possibly concurrently, so it must be quick.
    /// A panic in it stops the replica.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use little_raft::status::Event;
    /// # let builder = builder();
    ///
    /// let replica = builder
    ///     .observer(|event| match event {
    ///         Event::Raft(event) => println!("{event:?}"),
    ///         Event::Stage(stage, latency) => println!("{stage:?} after {latency:?}"),
    ///         _ => {}
    ///     })
    ///     .start(Counter::default)?;
    /// # replica.propose(1).wait()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn observer(mut self, listener: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        self.engine.is_observed = true;
        self.listener = Some(Arc::new(listener));
        self
    }

    /// Starts the replica with a state machine that lives in memory.
    ///
    /// `factory` returns the initial state, which must be the same on all replicas. The library
    /// then restores the latest snapshot and replays the log. It calls `factory` again after a
    /// repair.
    ///
    /// # Errors
    /// If the settings are invalid or contradict the data directory, or if the storage, the
    /// transport or the state machine fails.
    pub fn start(
        self,
        mut factory: impl FnMut() -> M + Send + 'static,
    ) -> Result<Replica<M>, StartError>
    where
        M: RawStateMachine<Kind = InMemory>,
    {
        self.launch(move |_| Ok(factory()))
    }

    /// Starts the replica with a state machine that stores its state on disk.
    ///
    /// `open` opens or creates the state in the given directory, `<data_dir>/state`, which the
    /// library owns. It must return [`StorageError::Damaged`] if the state is corrupt. The library
    /// then moves the directory aside, calls `open` again and fetches the state from another
    /// replica. Any other error leaves the directory untouched.
    ///
    /// `open` is also called after each [repair](Self::healing) of a running replica, once the
    /// previous state machine has been dropped. Nothing else may keep its files open.
    ///
    /// # Errors
    /// As for [`start`](Self::start), and those of `open`. With a custom
    /// [`storage`](Self::storage), [`data_dir`](Self::data_dir) has no default and must be set.
    pub fn start_durable(
        self,
        mut open: impl FnMut(&Path) -> Result<M, StorageError> + Send + 'static,
    ) -> Result<Replica<M>, StartError>
    where
        M: DurableStateMachine,
    {
        if !self.has_data_dir() {
            return Err(StartError::NoDataDir);
        }
        let owns_dir = self.layout.is_none();
        self.launch(move |dir| {
            if owns_dir {
                state_dir::create(dir)?;
            }
            open(dir)
        })
    }

    fn launch(
        mut self,
        factory: impl FnMut(&Path) -> Result<M, StorageError> + Send + 'static,
    ) -> Result<Replica<M>, StartError> {
        self.check()?;
        self.relay = self.cluster.take().map(Relay::new);
        self.cluster = self.relay.as_ref().map(Relay::link);
        self.healing = self.plan_healing();
        Supervisor::start(self, Box::new(factory))
    }

    /// Opens the storage and starts the threads, at the first start and after each repair.
    fn start_runtime(&mut self, mut machine: M) -> Result<Started<M>, StartError> {
        let record = self.record_keeper();
        let notes = self
            .has_data_dir()
            .then(|| Notes::new(&self.chosen_data_dir()));
        let (opening, bootstrap, mark) = self.open_or_fetch(&mut machine)?;
        let identity = opening.identity().clone();
        let is_recovered = bootstrap.cluster != identity.cluster;
        if is_recovered && bootstrap.initial_members != identity.initial_members {
            let (id, cluster) = (self.id, identity.cluster);
            tracing::warn!(
                "replica {id} is of cluster {cluster:016x}, which was recovered or restored; the members given are those of \
                 before, and the recorded ones count"
            );
        }
        #[cfg_attr(not(feature = "internals"), expect(unused_mut))]
        let mut cluster = self.create_cluster(&identity, is_recovered)?;
        #[cfg(feature = "internals")]
        if let Some(partition) = self.partition.clone() {
            cluster = partition.wrap(cluster);
        }
        let is_durable = M::Kind::durable(&machine).is_some();
        let config = self.config(&identity, is_durable, cluster.max_message_bytes());
        self.engine.random = crate::random::random() as u32;
        let begun = opening.begin(machine, config, self.engine, self.applier, clock::now())?;
        let command_bytes_max = cluster.max_message_bytes()
            - (2 * Message::OVERHEAD_BYTES).min(cluster.max_message_bytes() / 2);
        let piece_bytes = self.piece_bytes(cluster.max_message_bytes());
        let observer = Observer::new(self.id, self.listener.clone());
        let mark = self
            .healing
            .clone()
            .map(|healing| MarkKeeper::new(healing, identity.clone(), mark));
        let keepers = Keepers {
            record,
            notes,
            mark,
        };
        let runtime = Runtime::start(begun, cluster, observer, piece_bytes, keepers)?;
        Ok(Started {
            runtime,
            command_bytes_max,
        })
    }

    /// How large a piece of a snapshot is: small enough that a slow transfer is not taken for one that has stopped.
    fn piece_bytes(&self, message_bytes_max: usize) -> usize {
        let in_a_tenth_of_a_second = |rate: u64| (rate / 10) as usize;
        let rate = self.engine.snapshot_rate;
        let slowly = rate.map_or(usize::MAX, in_a_tenth_of_a_second);
        let piece_bytes = PIECE_BYTES.min(slowly.max(PIECE_BYTES_MIN));
        piece_bytes.min(message_bytes_max / 2)
    }

    /// Returns the cluster and the initial members that the description stands for.
    fn described_cluster(&self, storage: &dyn Storage) -> Result<(u64, Vec<Member>), StartError> {
        Ok(match self.joins {
            true => (self.cluster_to_join(storage)?, Vec::new()),
            false => self.cluster_to_found(storage),
        })
    }

    /// A directory keeps the spelling of its first start.
    fn cluster_to_found(&self, storage: &dyn Storage) -> (u64, Vec<Member>) {
        // If it can't be read, opening the storage says so, and why.
        let recorded = storage.identity().ok().flatten();
        match recorded.filter(|stored| is_bootstrapped_by(stored, &self.bootstrap.token, &self.members)) {
            Some(identity) => (identity.cluster, identity.initial_members),
            None => (
                cluster_id(&self.bootstrap.token, &self.members),
                self.members.clone(),
            ),
        }
    }

    fn config(
        &mut self,
        identity: &Identity,
        is_durable: bool,
        message_bytes_max: usize,
    ) -> Config {
        let mut config = Config::new(identity);
        config.timing = self.timing;
        self.options
            .configure(is_durable, &mut config, &mut self.engine, &mut self.applier);
        config.seed = random();
        config.asks_for_renewal = self.healing_options.enabled;
        if self.bootstrap.wait_for_all {
            config.bootstrap_wait = healing::FOR_EVER;
        }
        config.witness = M::Kind::IS_WITNESS;
        config.message_bytes_max = config.message_bytes_max.min(message_bytes_max / 2);
        if let Some(adjust) = &self.adjust {
            adjust(&mut config);
        }
        config
    }

    /// Returns the keeper of this replica's record, if it has one.
    fn record_keeper(&self) -> Option<RecordKeeper> {
        #[cfg(feature = "recorder")]
        if self.options.recorder_bytes > 0 && self.has_data_dir() {
            let disk = Arc::new(little_raft_wal::RealDisk);
            let mut files =
                RecordFiles::new(disk, &self.chosen_data_dir(), self.options.recorder_bytes);
            return Some(Box::new(move |part| files.keep(&part)));
        }
        None
    }

    fn has_data_dir(&self) -> bool {
        self.storage.is_none() || self.data_dir.is_some()
    }

    fn chosen_data_dir(&self) -> PathBuf {
        let dir = self.data_dir.clone();
        dir.unwrap_or_else(|| format!("little-raft-{}", self.id).into())
    }

    fn take_storage(&mut self) -> Result<Box<dyn Storage>, StartError> {
        if let Some(storage) = self.storage.take() {
            return Ok(storage);
        }
        let dir = self.chosen_data_dir();
        #[cfg(feature = "wal")]
        {
            Ok(Box::new(match M::Kind::IS_WITNESS {
                true => crate::builtin::WalStorage::for_witness(dir),
                false => crate::builtin::WalStorage::new(dir),
            }))
        }
        #[cfg(not(feature = "wal"))]
        {
            let _ = dir;
            Err(StartError::LeftOut("storage (feature `wal`)"))
        }
    }
}

impl Builder<Witness> {
    /// Starts the replica as a [`Witness`], without a state machine.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub fn start_witness(self) -> Result<Replica<Witness>, StartError> {
        self.launch(|_| Ok(Witness(())))
    }
}

/// Hooks for this project's own binaries and tests.
#[cfg(feature = "internals")]
impl<M: RawStateMachine> Builder<M> {
    /// Starts a state machine of any kind, such as the simulator's wrappers.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub fn start_any(
        self,
        mut factory: impl FnMut() -> M + Send + 'static,
    ) -> Result<Replica<M>, StartError> {
        self.launch(move |_| Ok(factory()))
    }

    /// Uses `dir` as the member's directory, of which [`data_dir`](Self::data_dir) is then a part.
    /// The factory receives `dir` itself, which the library does not create, and a repair of the
    /// state moves the paths in `state` aside, in that order.
    pub fn layout(
        mut self,
        dir: impl Into<PathBuf>,
        state: impl IntoIterator<Item = PathBuf>,
    ) -> Self {
        let (dir, state) = (dir.into(), state.into_iter().collect());
        self.layout = Some(Layout { dir, state });
        self
    }

    /// Gives up a diverged state only if a majority runs this release of the binary, instead of the
    /// same [`VERSION`](RawStateMachine::VERSION) of the state machine.
    pub fn release(mut self, release: impl Into<String>) -> Self {
        self.release = Some(release.into());
        self
    }

    /// Calls `hook` before each repair, once the state machine has been dropped. It may block until
    /// other users of the state's files have closed them.
    pub fn before_repair(mut self, hook: impl FnMut() + Send + 'static) -> Self {
        self.before_repair = Some(Box::new(hook));
        self
    }

    /// Lets `partition` disconnect the replica from its cluster.
    pub fn partition(mut self, partition: &Partition) -> Self {
        self.partition = Some(partition.clone());
        self
    }

    /// Limits the log that is held for a follower that is catching up. Defaults to 1 GiB.
    pub fn held_log_max(mut self, bytes: u64) -> Self {
        self.engine.held_bytes_max = bytes;
        self
    }

    /// Changes the settings of the algorithm.
    pub fn adjust(mut self, adjust: impl Fn(&mut Config) + Send + 'static) -> Self {
        self.adjust = Some(Box::new(adjust));
        self
    }
}
