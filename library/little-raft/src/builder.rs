//! From a description to a running replica. `checks.rs` finds what contradicts itself, `joining.rs` asks the group
//! to join, and `healing.rs` starts a member that has lost data.

mod checks;
mod cluster;
mod healing;
mod joining;

use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use little_raft_core::{Config, Identity, Leases, Member, Message, ReplicaId, Timing};
#[cfg(feature = "net")]
use little_raft_net::Tls;

use crate::clock;
use crate::cluster::Cluster;
use crate::engine::{ApplierConfig, EngineConfig};
use crate::error::StartError;
use crate::event::{Event, Listener, Observer};
use crate::heal::Healing;
use crate::heal::keeper::MarkKeeper;
use crate::identity::{cluster_id, is_bootstrapped_by, random};
#[cfg(feature = "wal")]
use crate::record::RecordFiles;
use crate::replica::Replica;
use crate::runtime::{Keepers, RecordKeeper, Runtime};
use crate::skip::Notes;
use crate::state_machine::StateMachine;
use crate::storage::Storage;
use crate::testing::Partition;

impl<M: StateMachine> Replica<M> {
    /// Begins to describe the replica called `id` of a group.
    pub fn builder(id: impl Into<ReplicaId>) -> Builder<M> {
        Builder::new(id.into())
    }
}

/// Describes a replica before it starts. Only [`members`](Self::members) has no default.
#[must_use = "nothing runs before `start`"]
pub struct Builder<M> {
    id: ReplicaId,
    members: Vec<Member>,
    witnesses: Vec<ReplicaId>,
    /// The members belong to a group to join, which may have other initial members.
    joins: bool,
    /// The address of the member that is asked to accept this replica.
    join_at: Option<String>,
    /// Where peers reach this replica, if it may be another address than the recorded one.
    address: Option<String>,
    cluster_id: Option<u64>,
    token: String,
    data_dir: Option<PathBuf>,
    heals: bool,
    healing: Option<Healing>,
    /// An empty initial member waits for all the others.
    waits_for_all: bool,
    listen: Vec<String>,
    #[cfg(feature = "net")]
    tls: Option<Tls>,
    timing: Timing,
    leases: Option<Leases>,
    cache_bytes_max: Option<usize>,
    #[cfg(feature = "wal")]
    record_bytes: u64,
    engine: EngineConfig,
    applier: ApplierConfig,
    storage: Option<Box<dyn Storage>>,
    cluster: Option<Box<dyn Cluster>>,
    partition: Option<Partition>,
    listener: Option<Listener>,
    adjust: Option<Box<dyn FnOnce(&mut Config) + Send>>,
    machine: PhantomData<fn(M)>,
}

/// A piece of a snapshot.
const PIECE_BYTES: usize = 512 << 10;
const PIECE_BYTES_MIN: usize = 1 << 10;

impl<M: StateMachine> Builder<M> {
    fn new(id: ReplicaId) -> Self {
        Self {
            id,
            members: Vec::new(),
            witnesses: Vec::new(),
            joins: false,
            join_at: None,
            address: None,
            cluster_id: None,
            token: String::new(),
            data_dir: None,
            heals: true,
            healing: None,
            waits_for_all: false,
            listen: Vec::new(),
            #[cfg(feature = "net")]
            tls: None,
            timing: Timing::default(),
            leases: None,
            cache_bytes_max: None,
            #[cfg(feature = "wal")]
            record_bytes: 64 << 20,
            engine: EngineConfig::default(),
            applier: ApplierConfig::default(),
            storage: None,
            cluster: None,
            partition: None,
            listener: None,
            adjust: None,
            machine: PhantomData,
        }
    }

    /// The members the group begins with, this replica among them, and where their peers reach them (not `0.0.0.0`:
    /// that is for [`listen`](Self::listen)). The same on every replica and at every start, whoever has come or left
    /// since.
    pub fn members<I, A>(mut self, members: impl IntoIterator<Item = (I, A)>) -> Self
    where
        I: Into<ReplicaId>,
        A: Into<String>,
    {
        let members = members.into_iter();
        self.members = members.map(|(id, at)| Member::voter(id, at)).collect();
        self
    }

    /// Names the members that are [witnesses](crate::Witness); default: none. The same on every replica. A group needs one
    /// full replica at least, and gains from witnesses only with two or more.
    pub fn witnesses<I: Into<ReplicaId>>(mut self, ids: impl IntoIterator<Item = I>) -> Self {
        self.witnesses = ids.into_iter().map(I::into).collect();
        self
    }

    /// Joins a running group instead of bootstrapping one. `member` is the `host:port` of any member, and
    /// [`address`](Self::address) that of this replica. For the built-in cluster only.
    ///
    /// At its first start, the replica asks that member to accept it. It learns first, and votes once it has caught up. If
    /// [`change_members`](Replica::change_members) has added this id already, it takes that place. Later starts ask nobody: the
    /// data directory has the group's members.
    ///
    /// ```no_run
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use little_raft::Replica;
    /// let fourth = Replica::builder(4)
    ///     .join("10.0.0.1:7001")
    ///     .address("10.0.0.4:7001")
    ///     .start(Counter::default())?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn join(mut self, member: impl Into<String>) -> Self {
        self.join_at = Some(member.into());
        self
    }

    /// Where the other replicas reach this one, as `host:port`; default: where the group has recorded it. For the built-in
    /// cluster only.
    ///
    /// A replica may come back at another address. The others use it as soon as the replica answers there. The group records it
    /// once the replica has not answered at the old one for ten election timeouts. The list given to
    /// [`members`](Self::members) stays as it was.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.address = Some(address.into());
        self
    }

    /// Joins a running group that somebody adds this replica to, with [`change_members`](Replica::change_members), before or
    /// after it starts. These are the group's members as they are now, this replica among them, and where their peers reach
    /// them.
    ///
    /// At its first start it asks them which cluster they are, unless [`cluster_id`](Self::cluster_id) says so.
    pub fn join_once_added<I, A>(mut self, members: impl IntoIterator<Item = (I, A)>) -> Self
    where
        I: Into<ReplicaId>,
        A: Into<String>,
    {
        self.joins = true;
        self.members(members)
    }

    /// The cluster to join; [`Replica::cluster_id`] of any member tells it. Needed with a cluster of your own.
    pub fn cluster_id(mut self, id: u64) -> Self {
        self.cluster_id = Some(id);
        self
    }

    /// Keeps clusters with the same members apart; default: empty. The same on every replica.
    pub fn cluster_token(mut self, token: impl Into<String>) -> Self {
        self.token = token.into();
        self
    }

    /// Keeps the log and the snapshots in this directory; default: `little-raft-<id>`. For the built-in storage only.
    pub fn data_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(dir.into());
        self
    }

    /// Listens on this address, if it is not the member's own. A second call adds another one. For the built-in cluster only.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.listen.push(address.into());
        self
    }

    /// Encrypts what replicas say to each other, and accepts only those with the right certificate. The same on every replica.
    /// For the built-in cluster only. [`Tls`] needs the feature `tls`; `library/examples/tls.rs` shows how to use it.
    #[cfg(feature = "net")]
    pub fn tls(mut self, certificates: Tls) -> Self {
        self.tls = Some(certificates);
        self
    }

    /// Heartbeat and election timeouts. The same on every replica.
    pub fn timing(mut self, timing: Timing) -> Self {
        self.timing = timing;
        self
    }

    /// Serves reads on the leader without a round of heartbeats, on the word of a majority: each follower promises to
    /// help no other candidate for an election timeout, at most for `longest`. Only safe while no two clocks of the group
    /// differ by more than `drift` in that time; a replica that starts helps no candidate for `longest`. The same on
    /// every replica; off by default. On Linux, time counts while a machine is suspended; where a host pauses its virtual
    /// machines their clocks stand still, and leases are not safe.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let builder = builder();
    /// use std::time::Duration;
    ///
    /// let (longest, drift) = (Duration::from_millis(400), Duration::from_millis(1));
    /// let replica = builder.lease_reads(longest, drift).start(Counter::default())?;
    /// let total = replica.read(|counter| counter.0).wait()?;
    /// # assert_eq!(total, 0);
    /// # Ok(())
    /// # }
    /// ```
    pub fn lease_reads(mut self, longest: Duration, drift: Duration) -> Self {
        self.leases = Some(Leases { longest, drift });
        self
    }

    /// How long a proposal, a session's registration or a read may take; default: 5 s. `Duration::MAX` for as long as it needs.
    /// Only [`read_stale`](Replica::read_stale) has no limit.
    /// A proposal that a leader may have by then ends as [`Unknown`](crate::error::ProposeError::Unknown): it may yet be applied.
    ///
    /// [`ProposeOptions::within`](crate::ProposeOptions::within) gives one proposal another time, and
    /// [`MemberChange::within`](crate::MemberChange::within) a change of members.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.engine.timeout = timeout;
        self
    }

    /// How large the log may get before a snapshot takes its place, in bytes: as large as the last snapshot, but within these bounds;
    /// default: 16 MiB to 1 GiB. So a large state is not written again for a few commands, and a start doesn't take too long.
    ///
    /// A durable machine takes no snapshots. The greatest size is then how much of the log is kept for followers that lag; default:
    /// 64 MiB.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let builder = builder();
    /// let replica = builder.snapshot_bytes(1 << 20..=256 << 20).start(Counter::default())?;
    /// # assert_eq!(replica.propose("+").wait()?, 1);
    /// # Ok(())
    /// # }
    /// ```
    pub fn snapshot_bytes(mut self, bytes: RangeInclusive<usize>) -> Self {
        let (least, greatest) = bytes.into_inner();
        self.applier.snapshot_bytes = (least, greatest);
        self.engine.tail_bytes = greatest as u64;
        self
    }

    /// Takes a snapshot after so many applied commands, if that comes first; default: never. (Of a durable machine: how many commands
    /// its log keeps for followers that lag, if those are fewer bytes; default: 10,000.)
    pub fn snapshot_entries(mut self, count: u64) -> Self {
        self.applier.snapshot_entries = count;
        self.engine.tail_entries = count;
        self
    }

    /// Keeps less log than the usual 1 GiB for a follower that is catching up. Tests make a follower need a snapshot by this.
    #[doc(hidden)]
    pub fn held_log_max(mut self, bytes: u64) -> Self {
        self.engine.held_bytes_max = bytes;
        self
    }

    /// Sends snapshots to followers no faster than so many bytes a second, all together; default: as fast as they go.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use little_raft::Replica;
    /// # use little_raft::builtin::MemoryCluster;
    /// # use little_raft::builtin::MemoryStorage;
    /// let replica = Replica::builder(1)
    ///     .members([(1, "10.0.0.1:7001")])
    /// #   .storage(MemoryStorage::new()).cluster(MemoryCluster::new().link(1))
    ///     .snapshot_rate(10 << 20) // leaves most of a gigabit to clients
    ///     .start(Counter::default())?;
    /// # assert_eq!(replica.propose("+").wait()?, 1);
    /// # Ok(())
    /// # }
    /// ```
    pub fn snapshot_rate(mut self, bytes_per_second: u64) -> Self {
        self.engine.snapshot_rate = Some(bytes_per_second);
        self
    }

    /// How often the leader has all replicas compare [digests](StateMachine::digest) of their state machines; default: 20
    /// seconds. Each time costs an entry, and one more for each replica; in an idle group, nothing is compared or written.
    /// `Duration::MAX` for never.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use little_raft::Replica;
    /// # use little_raft::builtin::MemoryCluster;
    /// # use little_raft::builtin::MemoryStorage;
    /// let replica = Replica::builder(1)
    ///     .members([(1, "10.0.0.1:7001")])
    /// #   .storage(MemoryStorage::new()).cluster(MemoryCluster::new().link(1))
    ///     .digest_interval(Duration::from_millis(10))
    ///     .start(Counter::default())?; // whose `digest` gives one
    /// while replica.status().last_matching_digest == 0 {
    ///     replica.propose("+1").wait()?; // goes on while they compare
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn digest_interval(mut self, interval: Duration) -> Self {
        self.engine.digest_interval = interval;
        self
    }

    /// How much is kept of the [record](crate::record) of this replica, in bytes; default: 64 MiB. With 0, there is none. With a
    /// storage of your own there is one only if [`data_dir`](Self::data_dir) says where.
    #[cfg(feature = "wal")]
    pub fn record_bytes(mut self, bytes: u64) -> Self {
        self.record_bytes = bytes;
        self
    }

    /// Remembers in a storage of your own.
    pub fn storage(mut self, storage: impl Storage) -> Self {
        self.storage = Some(Box::new(storage));
        self
    }

    /// Talks through a cluster of your own.
    pub fn cluster(mut self, cluster: impl Cluster) -> Self {
        self.cluster = Some(Box::new(cluster));
        self
    }

    /// Lets this partition cut the replica off from its group: for tests and demonstrations.
    pub fn partition(mut self, partition: &Partition) -> Self {
        self.partition = Some(partition.clone());
        self
    }

    /// Tells `listener` what the replica does, with the causes: see [`Event`]. The log has these events too, but for those that
    /// happen all the time.
    ///
    /// It is called on the replica's own threads, also on several at once. So it must return soon, and must not panic: a panic
    /// stops the replica.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use little_raft::event::{Event, Stage};
    /// # let builder = builder();
    /// # let (tell, told) = std::sync::mpsc::channel();
    ///
    /// let replica = builder
    ///     .observer(move |event| match event {
    ///         Event::Raft(news) => println!("{news:?}"), // why an election began, who leads, ...
    ///         Event::Stage(Stage::Flushed, time) => {
    ///             println!("the disk took {time:?}");
    /// #             let _ = tell.send(());
    ///         }
    ///         _ => {}
    ///     })
    ///     .start(Counter::default())?;
    /// replica.propose("+1").wait()?;
    /// # told.recv()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn observer(mut self, listener: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        self.engine.is_observed = true;
        self.listener = Some(Arc::new(listener));
        self
    }

    /// How many bytes of commands may be on their way into the log; default: 64 MiB. Beyond that, commands are refused as
    /// [`Busy`](crate::error::ProposeError::Busy). The same on every replica.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let builder = builder();
    /// let replica = builder
    ///     .uncommitted_max(1 << 20)
    ///     .cache_max(1 << 20)
    ///     .start(Counter::default())?; // on a small machine
    /// # assert_eq!(replica.propose("+").wait()?, 1);
    /// # Ok(())
    /// # }
    /// ```
    pub fn uncommitted_max(mut self, bytes: usize) -> Self {
        self.engine.proposals_bytes_max = bytes;
        self
    }

    /// How many bytes of the newest entries are kept in memory; default: 32 MiB. Followers that need older ones get them from the
    /// disk.
    pub fn cache_max(mut self, bytes: usize) -> Self {
        self.cache_bytes_max = Some(bytes);
        self
    }

    /// Changes the algorithm's settings, for the library's own tests.
    #[doc(hidden)]
    pub fn adjust(mut self, adjust: impl FnOnce(&mut Config) + Send + 'static) -> Self {
        self.adjust = Some(Box::new(adjust));
        self
    }

    /// Starts the replica: opens its storage, brings `machine` to the state that is remembered, joins the cluster.
    ///
    /// If its log is damaged, this blocks for some seconds, while it asks its group to let it [heal](crate::heal).
    ///
    /// # Errors
    /// When the description contradicts itself or what is remembered, or when storage, cluster or machine fail. Each
    /// error says what to do.
    pub fn start(mut self, mut machine: M) -> Result<Replica<M>, StartError> {
        self.check()?;
        self.complete_healing();
        let record = self.record_keeper();
        let notes = self
            .has_data_dir()
            .then(|| Notes::new(&self.chosen_data_dir()));
        let (opening, bootstrap, mark) = self.open_or_repair(&mut machine)?;
        let identity = opening.identity().clone();
        let is_recovered = bootstrap.cluster != identity.cluster;
        if is_recovered && bootstrap.initial_members != identity.initial_members {
            let (id, cluster) = (self.id, identity.cluster);
            tracing::warn!(
                "replica {id} is of cluster {cluster:016x}, which was recovered or restored; the members given are those of \
                 before, and the recorded ones count"
            );
        }
        let has_hosts = self.cluster.is_none();
        let mut cluster = self.take_cluster(&identity, is_recovered)?;
        if let Some(partition) = self.partition.take() {
            cluster = partition.wrap(cluster);
        }
        let config = self.config(&identity, cluster.max_message_bytes());
        self.engine.random = crate::identity::random() as u32;
        let begun = opening.begin(machine, config, self.engine, self.applier, clock::now())?;
        let command_bytes_max = cluster.max_message_bytes()
            - (2 * Message::OVERHEAD_BYTES).min(cluster.max_message_bytes() / 2);
        let piece_bytes = self.piece_bytes(cluster.max_message_bytes());
        let observer = Observer::new(self.id, self.listener);
        let mark = (self.healing).map(|healing| MarkKeeper::new(healing, identity.clone(), mark));
        let keepers = Keepers {
            record,
            notes,
            mark,
        };
        let runtime = Runtime::start(begun, cluster, observer, piece_bytes, keepers)?;
        let replica = Replica::new(runtime, command_bytes_max, identity.cluster, has_hosts);
        #[cfg(feature = "net")]
        replica.answer_callers(crate::client::answer);
        Ok(replica)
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
        match recorded.filter(|it| is_bootstrapped_by(it, &self.token, &self.members)) {
            Some(identity) => (identity.cluster, identity.initial_members),
            None => (cluster_id(&self.token, &self.members), self.members.clone()),
        }
    }

    fn config(&mut self, identity: &Identity, message_bytes_max: usize) -> Config {
        let mut config = Config::new(identity);
        config.timing = self.timing;
        config.leases = self.leases;
        config.seed = random();
        config.asks_for_renewal = self.heals;
        if self.waits_for_all {
            config.bootstrap_wait = healing::FOR_EVER;
        }
        config.witness = M::is_witness();
        config.message_bytes_max = config.message_bytes_max.min(message_bytes_max / 2);
        config.uncommitted_bytes_max = self.engine.proposals_bytes_max;
        if let Some(bytes) = self.cache_bytes_max {
            config.cache_bytes_max = bytes;
        }
        if let Some(adjust) = self.adjust.take() {
            adjust(&mut config);
        }
        config
    }

    /// Returns the keeper of this replica's record, if it has one.
    fn record_keeper(&self) -> Option<RecordKeeper> {
        #[cfg(feature = "wal")]
        if self.record_bytes > 0 && self.has_data_dir() {
            let disk = Arc::new(little_raft_wal::RealDisk);
            let mut files = RecordFiles::new(disk, &self.chosen_data_dir(), self.record_bytes);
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
            Ok(Box::new(match M::is_witness() {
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
