//! The metrics of this server. Names, types and labels are etcd's, so that its dashboards and alerts work unchanged. What a
//! replica does comes from the library's events; sizes and positions are read when somebody asks for the page.

mod archive;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};

use little_raft::cluster::{ReplicaId, Role};
use little_raft::internals::Campaign;
use little_raft::status::{Event, RaftEvent, State, Status};
use little_raft_api::ETCD_VERSION;
use prometheus::core::Collector;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry, TextEncoder, exponential_buckets,
};

use self::archive::ArchiveMetrics;
use crate::store::Reader;

/// All metrics of a server.
pub struct Metrics {
    registry: Registry,
    /// The calls of clients.
    pub calls: CallMetrics,
    peers: PeerMetrics,
    archive: ArchiveMetrics,
    has_leader: IntGauge,
    is_leader: IntGauge,
    is_learner: IntGauge,
    leader_changes: IntCounter,
    /// The leader that was heard of last, or 0.
    leader: AtomicU64,
    committed: IntGauge,
    applied: IntGauge,
    pending: IntGauge,
    failed: IntCounter,
    /// A witness has none.
    store: OnceLock<StoreMetrics>,
    flushes: Histogram,
    /// In the order of [`Stage`](little_raft::status::Stage).
    stages: [Histogram; 4],
    elections: IntCounterVec,
    is_healing: IntGauge,
    last_repair: IntGauge,
}

/// The metrics of the store's file.
struct StoreMetrics {
    /// It is absent during a repair.
    reader: Mutex<Option<Reader>>,
    size: IntGauge,
    size_in_use: IntGauge,
}

impl StoreMetrics {
    fn reader(&self) -> MutexGuard<'_, Option<Reader>> {
        self.reader.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The metrics of calls, in the words of etcd's gRPC library.
pub struct CallMetrics {
    /// By type, service and method.
    pub started: IntCounterVec,
    /// By type, service, method and code.
    pub handled: IntCounterVec,
    /// By type, service and method; only with `--metrics extensive`.
    pub seconds: Option<HistogramVec>,
    /// The bytes of requests.
    pub received: IntCounter,
    /// The bytes of answers.
    pub sent: IntCounter,
}

/// The metrics of the way to other members, each with their id.
struct PeerMetrics {
    sent: IntCounterVec,
    received: IntCounterVec,
    failures: IntCounterVec,
    round_trips: HistogramVec,
    /// To look up a label costs more than to count.
    known: RwLock<BTreeMap<ReplicaId, Arc<Peer>>>,
}

struct Peer {
    sent: IntCounter,
    received: IntCounter,
    failures: IntCounter,
    round_trips: Histogram,
}

/// A proposal that has not ended.
pub struct Pending<'a>(&'a IntGauge);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Registers metrics, whose names are all known here.
struct Registrar(Registry);

impl Registrar {
    fn add<M: Collector + Clone + 'static>(&self, metric: prometheus::Result<M>) -> M {
        let metric = metric.expect("its name and labels are valid");
        let added = self.0.register(Box::new(metric.clone()));
        added.expect("no other has its name");
        metric
    }

    fn gauge(&self, name: &str, help: &str) -> IntGauge {
        self.add(IntGauge::new(name, help))
    }

    fn counter(&self, name: &str, help: &str) -> IntCounter {
        self.add(IntCounter::new(name, help))
    }

    fn counters(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.add(IntCounterVec::new(Opts::new(name, help), labels))
    }

    /// Buckets begin with `first` seconds and double `count` times.
    fn times(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
        first: f64,
        count: usize,
    ) -> HistogramVec {
        let buckets = exponential_buckets(first, 2.0, count).expect("they rise");
        let options = HistogramOpts::new(name, help).buckets(buckets);
        self.add(HistogramVec::new(options, labels))
    }

    /// A gauge that is always 1, and whose label tells something.
    fn fact(&self, name: &str, help: &str, label: &str, value: &str) {
        let gauge = self.add(IntGaugeVec::new(Opts::new(name, help), &[label]));
        gauge.with_label_values(&[value]).set(1);
    }
}

impl Metrics {
    /// Registers the metrics of the replica `id`. If they are `extensive`, calls are timed.
    pub fn new(id: ReplicaId, is_extensive: bool) -> Arc<Self> {
        let to = Registrar(Registry::new());
        let version = ETCD_VERSION;
        to.fact(
            "etcd_server_id",
            "This member's id.",
            "server_id",
            &id.to_string(),
        );
        to.fact(
            "etcd_server_version",
            "The version that clients see.",
            "server_version",
            version,
        );
        let minor = version.rsplit_once('.').map_or(version, |(minor, _)| minor);
        to.fact(
            "etcd_cluster_version",
            "The cluster's version.",
            "cluster_version",
            minor,
        );
        #[cfg(target_os = "linux")]
        to.0.register(Box::new(
            prometheus::process_collector::ProcessCollector::for_self(),
        ))
        .expect("no other has its names");
        let stages = to.times(
            "little_raft_write_stage_seconds",
            "Seconds that writes spend in each stage.",
            &["stage"],
            0.000_1,
            16,
        );
        let elections = to.counters(
            "little_raft_elections_total",
            "Elections that this member began.",
            &["cause"],
        );
        for cause in ["silence", "transfer"] {
            elections.with_label_values(&[cause]);
        }
        let flushes = to.times(
            "etcd_disk_wal_fsync_duration_seconds",
            "Seconds to write and flush the log.",
            &[],
            0.001,
            14,
        );
        Arc::new(Self {
            calls: CallMetrics::new(&to, is_extensive),
            peers: PeerMetrics::new(&to),
            archive: ArchiveMetrics::new(&to),
            has_leader: to.gauge("etcd_server_has_leader", "1 if a leader is known."),
            is_leader: to.gauge("etcd_server_is_leader", "1 if this member leads."),
            is_learner: to.gauge("etcd_server_is_learner", "1 if this member doesn't vote."),
            leader_changes: to.counter(
                "etcd_server_leader_changes_seen_total",
                "New leaders that this member saw.",
            ),
            leader: AtomicU64::new(0),
            committed: to.gauge(
                "etcd_server_proposals_committed_total",
                "Index of the last committed entry.",
            ),
            applied: to.gauge(
                "etcd_server_proposals_applied_total",
                "Index of the last applied entry.",
            ),
            pending: to.gauge(
                "etcd_server_proposals_pending",
                "Writes that wait for an answer.",
            ),
            failed: to.counter(
                "etcd_server_proposals_failed_total",
                "Writes that were not committed.",
            ),
            store: OnceLock::new(),
            flushes: flushes.with_label_values::<&str>(&[]),
            stages: ["queued", "flushed", "committed", "applied"]
                .map(|stage| stages.with_label_values(&[stage])),
            elections,
            is_healing: to.gauge("little_raft_is_healing", "1 while this member gets its lost data again."),
            last_repair: to.gauge(
                "little_raft_last_repair_timestamp_seconds",
                "When this member last found damage or an empty directory, as far as this process has seen.",
            ),
            registry: to.0,
        })
    }

    /// Adds the store, which may hold `quota_bytes`.
    ///
    /// # Panics
    /// If there is one already.
    pub fn add_store(&self, reader: Reader, quota_bytes: u64) {
        let to = Registrar(self.registry.clone());
        to.add(Ok(reader.commit_seconds()));
        let store = self.store.get_or_init(|| {
            let quota = to.gauge("etcd_server_quota_backend_bytes", "Most bytes in use.");
            quota.set(signed(quota_bytes));
            let size = to.gauge("etcd_mvcc_db_total_size_in_bytes", "Bytes of the file.");
            let size_in_use = to.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes in use.");
            StoreMetrics {
                reader: Mutex::default(),
                size,
                size_in_use,
            }
        });
        *store.reader() = Some(reader);
    }

    /// Releases the store, so that it can be opened and added again.
    pub fn remove_store(&self) {
        if let Some(reader) = self.store.get().and_then(|store| store.reader().take()) {
            let removed = self.registry.unregister(Box::new(reader.commit_seconds()));
            removed.expect("it was registered with the store");
        }
    }

    /// Adds metrics that are read when somebody asks for the page.
    pub(crate) fn add_collector(&self, collector: impl Collector + 'static) {
        let added = self.registry.register(Box::new(collector));
        added.expect("no other has its names");
    }

    /// Takes in what the replica tells.
    pub fn hear(&self, event: &Event) {
        match event {
            Event::Stage(stage, time) => {
                self.stages[*stage as usize].observe(time.as_secs_f64());
            }
            Event::Flushed(time) => self.flushes.observe(time.as_secs_f64()),
            Event::Sent(to, bytes) => self.peers.get(*to).sent.inc_by(*bytes as u64),
            Event::Received(from, bytes) => self.peers.get(*from).received.inc_by(*bytes as u64),
            Event::Unreachable(to) => self.peers.get(*to).failures.inc(),
            Event::RoundTrip(to, time) => {
                self.peers.get(*to).round_trips.observe(time.as_secs_f64());
            }
            Event::Raft(RaftEvent::Leadership { leader, .. }) => {
                let leader = leader.map_or(0, |leader| leader.0);
                let before = self.leader.swap(leader, Ordering::Relaxed);
                if leader != 0 && leader != before {
                    self.leader_changes.inc();
                }
            }
            Event::Healing(repair) => {
                self.is_healing.set(repair.ended.is_none().into());
                let began = repair.began.duration_since(std::time::UNIX_EPOCH);
                self.last_repair
                    .set(signed(began.unwrap_or_default().as_secs()));
            }
            Event::Raft(RaftEvent::Campaigns(cause)) => {
                let cause = match cause {
                    Campaign::Transfer(_) => "transfer",
                    _ => "silence",
                };
                self.elections.with_label_values(&[cause]).inc();
            }
            _ => {}
        }
    }

    /// Counts a proposal as pending until the result is dropped.
    pub fn propose(&self) -> Pending<'_> {
        self.pending.inc();
        Pending(&self.pending)
    }

    /// Counts a proposal that has failed.
    pub fn proposal_failed(&self) {
        self.failed.inc();
    }

    /// Takes in how the archive is doing.
    pub fn set_archive(&self, status: &little_raft_archive::Status) {
        self.archive.set(status);
    }

    /// Returns the page for Prometheus.
    pub fn page(&self, status: &Status) -> String {
        self.has_leader.set(status.leader.is_some().into());
        self.is_leader.set((status.state == State::Leader).into());
        self.is_learner.set(is_learner(status).into());
        self.committed.set(signed(status.committed));
        self.applied.set(signed(status.applied));
        if let Some(store) = self.store.get()
            && let Some(reader) = &*store.reader()
        {
            store.size.set(signed(reader.file_bytes()));
            store.size_in_use.set(signed(reader.used_bytes()));
        }
        for member in status.members.iter().filter(|member| member.id != status.id) {
            // From now on it is on the page, even if nothing happens.
            self.peers.get(member.id);
        }
        let page = TextEncoder::new().encode_to_string(&self.registry.gather());
        page.expect("a text takes all")
    }
}

impl CallMetrics {
    fn new(to: &Registrar, is_extensive: bool) -> Self {
        let labels = ["grpc_type", "grpc_service", "grpc_method"];
        let with_code = [&labels[..], &["grpc_code"]].concat();
        let seconds = || {
            let help = "Seconds from a call to its end.";
            let options = HistogramOpts::new("grpc_server_handling_seconds", help);
            to.add(HistogramVec::new(options, &labels))
        };
        Self {
            started: to.counters(
                "grpc_server_started_total",
                "Calls that have begun.",
                &labels,
            ),
            handled: to.counters(
                "grpc_server_handled_total",
                "Calls that have ended.",
                &with_code,
            ),
            seconds: is_extensive.then(seconds),
            received: to.counter(
                "etcd_network_client_grpc_received_bytes_total",
                "Bytes from clients.",
            ),
            sent: to.counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "Bytes for clients.",
            ),
        }
    }
}

impl PeerMetrics {
    fn new(to: &Registrar) -> Self {
        Self {
            sent: to.counters(
                "etcd_network_peer_sent_bytes_total",
                "Bytes for another member.",
                &["To"],
            ),
            received: to.counters(
                "etcd_network_peer_received_bytes_total",
                "Bytes from another member.",
                &["From"],
            ),
            failures: to.counters(
                "etcd_network_peer_sent_failures_total",
                "Reports of lost messages.",
                &["To"],
            ),
            round_trips: to.times(
                "etcd_network_peer_round_trip_time_seconds",
                "Seconds until a follower answers.",
                &["To"],
                0.000_1,
                16,
            ),
            known: RwLock::default(),
        }
    }

    fn get(&self, id: ReplicaId) -> Arc<Peer> {
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(peer) = known.get(&id) {
            return Arc::clone(peer);
        }
        drop(known);
        let name = id.to_string();
        let peer = Arc::new(Peer {
            sent: self.sent.with_label_values(&[&name]),
            received: self.received.with_label_values(&[&name]),
            failures: self.failures.with_label_values(&[&name]),
            round_trips: self.round_trips.with_label_values(&[&name]),
        });
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        known.insert(id, Arc::clone(&peer));
        peer
    }
}

/// Returns whether this replica is a learner, as far as it knows.
pub fn is_learner(status: &Status) -> bool {
    let own = status.members.iter().find(|member| member.id == status.id);
    own.is_some_and(|own| own.role == Some(Role::Learner))
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
