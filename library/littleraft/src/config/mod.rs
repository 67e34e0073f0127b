//! Settings for a [`Builder`](crate::Builder).

pub(crate) mod addresses;
pub(crate) mod join;

use std::ops::RangeInclusive;
use std::time::Duration;

use littleraft_core::ReplicaId;

pub use littleraft_core::Timing;
#[cfg(feature = "net")]
pub use littleraft_net::Tls;

/// The settings of a replica that most applications leave at their defaults.
///
/// ```
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let builder = builder();
/// let mut config = littleraft::config::Config::default();
/// config.token = "production".into();
/// config.timeout = std::time::Duration::from_secs(30);
/// let replica = builder.config(config).start(Counter::default)?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// A name that keeps the replicas of different deployments apart. Use the same value on all
    /// replicas. It is not a secret.
    ///
    /// | A replica with another token | Result |
    /// |---|---|
    /// | is empty | It is rejected. With [`join`](crate::Builder::join), a listed member may omit the token, and one that has just been added may have any. |
    /// | has data and peers, and its recorded address | It resumes, and logs a warning. |
    /// | has data and peers, and another address | It refuses to start. |
    /// | has data, and no peer in its membership or settings | It becomes a separate cluster with a new id. |
    pub token: String,
    /// Whether a replica whose [`members`](crate::Builder::members) list only itself admits members
    /// over a network. Defaults to `false`, because it would bootstrap a second cluster after
    /// losing its volume, unless a member reached it within two seconds.
    pub allow_growth_from_one: bool,
    /// The initial members that are [witnesses](crate::membership::Witness). Use the same value on
    /// all replicas.
    pub witnesses: Vec<ReplicaId>,
    /// The id of the cluster to join, from [`Status::cluster_id`](crate::status::Status). If it is
    /// set, the replica neither joins any other cluster nor bootstraps one, and refuses to start
    /// with the data of another. Update it after a quorum-loss recovery or a restore.
    pub cluster_id: Option<u64>,

    /// Whether the replica repairs corrupt data. Defaults to `true`. A replica that starts empty
    /// rejoins in any case.
    ///
    /// A replica that finds corruption in its log, a snapshot or its state drops the state machine,
    /// moves all its data aside, calls the factory again and catches up from the other members. Its
    /// handles stay valid, and [`Status::repair`](crate::status::Status::repair) shows the cause.
    /// Pending requests fail, and new ones wait until their timeout, after which they fail with
    /// [`Repairing`](crate::error::Unavailable::Repairing).
    ///
    /// A repair requires the other members to form a majority. Until they do, the replica keeps its
    /// data and [waits](crate::status::Repair::waiting) indefinitely. A replica that only fails to
    /// read old data for another member keeps serving until then. A replica whose state has
    /// diverged is not repaired.
    ///
    /// Without self-healing, corruption stops the replica. It then also keeps no member file.
    /// A durable state machine on a custom [disk](crate::Builder::disk) has no self-healing.
    pub self_healing: bool,
    /// The maximum number of repairs within 24 hours, after which corruption stops the replica.
    /// Defaults to 3. Repeated repairs are delayed by up to a minute.
    pub repairs_per_day: u32,

    /// The timeout of proposals and reads. Defaults to 5 s. On a slow network, it grows by five
    /// times the increase of the [election timeout](crate::status::Status::election_timeout), up to
    /// twice this value.
    pub timeout: Duration,

    /// The log growth that triggers a snapshot, in bytes. The threshold is the size of the last
    /// snapshot, clamped to this range. Defaults to 16 MiB to 1 GiB. Durable state machines ignore
    /// it. A snapshot is taken earlier if disk space is low, or if a restart would have to replay
    /// commands for more than 5 s, and for four times as long as the last snapshot took.
    ///
    /// A snapshot also precedes a graceful stop, and follows any change after 5 s, or after about
    /// two minutes per MiB of a larger state, or after 20 times the duration of the last snapshot.
    /// These write less than 1 GiB a day. The groups of a process share that rate, and take at most
    /// about 20 such snapshots per second.
    ///
    /// Each replica lowers these thresholds and the next one by up to a quarter, depending on its
    /// id, so that the replicas take their snapshots at different times.
    pub snapshot_bytes: RangeInclusive<usize>,
    /// The number of entries that triggers a snapshot, regardless of their size. Defaults to no
    /// limit. Durable state machines ignore it.
    pub snapshot_entries: Option<u64>,
    /// The total rate at which snapshots are sent, in bytes per second. Defaults to no limit.
    pub snapshot_rate: Option<u64>,

    /// The number of applied entries that the log retains for lagging replicas, subject to
    /// [`retained_bytes`](Self::retained_bytes).
    ///
    /// If neither option is set, it retains 10,000 entries or 64 MiB, whichever is less. A snapshot
    /// that is requested, or that the size of the log causes, then compacts it up to the previous
    /// snapshot. Fewer entries are retained if disk space is low.
    pub retained_entries: Option<u64>,
    /// The total size of the applied entries that the log retains, in bytes, subject to
    /// [`retained_entries`](Self::retained_entries).
    pub retained_bytes: Option<u64>,
    /// The size of the additional log that a leader retains for a follower that is catching up, so
    /// that the follower needs no further snapshot. Defaults to 1 GiB.
    ///
    /// The limit grows by the snapshot data that the follower has received, but never exceeds the
    /// free disk space. The log is released when the follower has caught up, or has been silent for
    /// a minute. If the limit ends a transfer, the leader logs a warning, and starts it over.
    ///
    /// A replica that a divergence has paused retains as much, or up to twice that for a state in
    /// memory.
    pub catch_up_bytes: u64,

    /// The total size of a leader's uncommitted commands, and of each replica's pending proposals,
    /// above which proposals are rejected as [`Busy`](crate::error::Unavailable::Busy). Defaults to
    /// 64 MiB. Use the same value on all replicas.
    pub uncommitted_bytes: usize,
    /// The size of the cache of recent entries, in bytes. Defaults to 32 MiB. A group of
    /// `littleraft-groups` caches at most 128 KiB.
    pub cache_bytes: usize,
    /// The size of a file of the write-ahead log, in bytes. Some files are always
    /// preallocated. Defaults to 64 MiB, or to 4 MiB on a witness or a group.
    pub segment_bytes: Option<u64>,

    /// How often replicas [compare](crate::StateMachine::digest) their states and responses while
    /// the state changes. Defaults to 20 s. Comparisons are more frequent after a start, and less
    /// frequent if they are expensive. `None` disables them, and ends a pause.
    pub digest_interval: Option<Duration>,
    /// Whether a replica whose state has diverged stops, and then refuses to start. It only pauses
    /// while a missing voter could still decide in its favor and, without a `digest` of your own,
    /// until it has lost a second comparison. Defaults to `false`.
    ///
    /// A majority then stops a replica even if it runs another build of the same `VERSION`, so
    /// those must compute the same `digest` for the same state, which a derived `Hash` does not.
    pub stop_on_divergence: bool,

    /// The maximum duration of a read lease. Setting it enables lease reads, which the leader
    /// serves without a round of heartbeats (Raft thesis §6.4.1). Defaults to `None`. Use the same
    /// value on all replicas.
    ///
    /// Leases are safe only if clock drift stays within [`clock_drift`](Self::clock_drift), which
    /// is not guaranteed on virtual machines that can be paused. They also delay failover after a
    /// crash, because the election waits until the lease expires.
    pub lease_duration: Option<Duration>,
    /// The maximum drift between two clocks during one lease. Defaults to 10 ms.
    pub clock_drift: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            token: String::new(),
            allow_growth_from_one: false,
            witnesses: Vec::new(),
            cluster_id: None,
            self_healing: true,
            repairs_per_day: 3,
            timeout: Duration::from_secs(5),
            snapshot_bytes: 16 << 20..=1 << 30,
            snapshot_entries: None,
            snapshot_rate: None,
            retained_entries: None,
            retained_bytes: None,
            catch_up_bytes: 1 << 30,
            uncommitted_bytes: 64 << 20,
            cache_bytes: 32 << 20,
            segment_bytes: None,
            digest_interval: Some(Duration::from_secs(20)),
            stop_on_divergence: false,
            lease_duration: None,
            clock_drift: Duration::from_millis(10),
        }
    }
}

/// The entries that the log retains for lagging followers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    pub(crate) tail_entries: u64,
    pub(crate) tail_bytes: u64,
    /// Whether that tail is also retained for a state machine in memory.
    pub(crate) keeps_tail_before_snapshots: bool,
    /// See [`Config::catch_up_bytes`].
    pub(crate) catch_up_bytes: u64,
}

impl Config {
    pub(crate) fn retention(&self) -> Retention {
        let is_configured = self.retained_entries.or(self.retained_bytes).is_some();
        let default = |limit| if is_configured { u64::MAX } else { limit };
        Retention {
            tail_entries: self.retained_entries.unwrap_or(default(10_000)),
            tail_bytes: self.retained_bytes.unwrap_or(default(64 << 20)),
            keeps_tail_before_snapshots: is_configured,
            catch_up_bytes: self.catch_up_bytes,
        }
    }
}
