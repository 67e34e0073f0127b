//! Prometheus metrics. Names, types and labels match etcd's, so that existing etcd dashboards and
//! alerts work unchanged. Activity metrics are updated from the library's events; sizes and log
//! positions are read at scrape time.

mod registrar;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use littleraft::Builder;
use littleraft::membership::{ReplicaId, Role};
use littleraft::raw::RawStateMachine;
use littleraft::status::{Event, State, Status};
use littleraft_admin::register_metrics;
use littleraft_api::ETCD_VERSION;
use parking_lot::{Mutex, RwLock};
use prometheus::core::Collector;
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge};

use crate::store::Reader;
use registrar::Registrar;

/// All metrics of a server.
pub struct Metrics {
    registry: Registrar,
    /// Client request metrics.
    pub requests: RequestMetrics,
    peers: PeerMetrics,
    has_leader: IntGauge,
    is_leader: IntGauge,
    is_learner: IntGauge,
    leader_changes: IntCounter,
    /// The most recently observed leader, or 0.
    leader: AtomicU64,
    committed: IntGauge,
    applied: IntGauge,
    pending: IntGauge,
    failed: IntCounter,
    /// Unset on a witness.
    store: OnceLock<StoreMetrics>,
    flushes: Histogram,
}

/// Metrics of the store file.
struct StoreMetrics {
    /// `None` during a repair.
    reader: Mutex<Option<Reader>>,
    /// etcd's alerts compare this gauge with the quota, so it reports the size that the quota
    /// limits. The file grows by doubling, and would trigger those alerts far too early.
    size: IntGauge,
    size_in_use: IntGauge,
    file_size: IntGauge,
    keys: IntGauge,
}

/// Request metrics, named as in etcd's gRPC library.
pub struct RequestMetrics {
    /// Started requests, by type, service and method.
    pub started: IntCounterVec,
    /// Completed requests, by type, service, method and status code.
    pub handled: IntCounterVec,
    /// Request latency, by type, service and method. Requires `--metrics extensive`.
    pub seconds: Option<HistogramVec>,
    /// Total bytes received from clients.
    pub received: IntCounter,
    /// Total bytes sent to clients.
    pub sent: IntCounter,
}

/// Peer network metrics, labeled by member ID.
struct PeerMetrics {
    sent: IntCounterVec,
    received: IntCounterVec,
    failures: IntCounterVec,
    round_trips: HistogramVec,
    /// The metrics of each peer, cached because looking up a metric by label is slower than
    /// incrementing it.
    cache: RwLock<BTreeMap<ReplicaId, Arc<Peer>>>,
}

struct Peer {
    sent: IntCounter,
    received: IntCounter,
    failures: IntCounter,
    round_trips: Histogram,
}

/// A guard that counts a proposal as pending.
pub struct PendingGuard<'a>(&'a IntGauge);

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Metrics {
    /// Registers the metrics of member `id`. If `is_extensive` is set, request latencies are
    /// recorded too.
    pub fn new(id: ReplicaId, is_extensive: bool) -> Arc<Self> {
        let registrar = Registrar::for_process();
        let version = ETCD_VERSION;
        registrar.info_metric(
            "etcd_server_id",
            "The ID of this member.",
            "server_id",
            &format!("{id:x}"),
        );
        registrar.info_metric(
            "etcd_server_version",
            "The etcd version reported to clients.",
            "server_version",
            version,
        );
        let minor = version.rsplit_once('.').map_or(version, |(minor, _)| minor);
        registrar.info_metric(
            "etcd_cluster_version",
            "The cluster version.",
            "cluster_version",
            minor,
        );
        let flushes = registrar.histograms(
            "etcd_disk_wal_fsync_duration_seconds",
            "Latency of writing and syncing the write-ahead log, in seconds.",
            &[],
            0.001,
            14,
        );
        Arc::new(Self {
            requests: RequestMetrics::new(&registrar, is_extensive),
            peers: PeerMetrics::new(&registrar),
            has_leader: registrar
                .gauge("etcd_server_has_leader", "1 if this member has a leader, otherwise 0."),
            is_leader: registrar
                .gauge("etcd_server_is_leader", "1 if this member is the leader, otherwise 0."),
            is_learner: registrar
                .gauge("etcd_server_is_learner", "1 if this member is a learner, otherwise 0."),
            leader_changes: registrar.counter(
                "etcd_server_leader_changes_seen_total",
                "Total number of leader changes seen.",
            ),
            leader: AtomicU64::new(0),
            committed: registrar.gauge(
                "etcd_server_proposals_committed_total",
                "Index of the last committed entry.",
            ),
            applied: registrar
                .gauge("etcd_server_proposals_applied_total", "Index of the last applied entry."),
            pending: registrar
                .gauge("etcd_server_proposals_pending", "Current number of pending proposals."),
            failed: registrar
                .counter("etcd_server_proposals_failed_total", "Total number of failed proposals."),
            store: OnceLock::new(),
            flushes: flushes.with_label_values::<&str>(&[]),
            registry: registrar,
        })
    }

    /// Registers the store's metrics and its quota.
    ///
    /// # Panics
    ///
    /// Panics if a store is already registered.
    pub fn add_store(&self, reader: Reader, quota_bytes: u64) {
        let registrar = &self.registry;
        registrar.add(Ok(reader.commit_seconds()));
        let store = self.store.get_or_init(|| {
            let quota =
                registrar.gauge("etcd_server_quota_backend_bytes", "Storage quota in bytes.");
            quota.set(signed(quota_bytes));
            let size = registrar.gauge(
                "etcd_mvcc_db_total_size_in_bytes",
                "Size of the store in bytes, as limited by the quota.",
            );
            let size_in_use = registrar.gauge(
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Bytes in use in the store file.",
            );
            StoreMetrics {
                reader: Mutex::default(),
                size,
                size_in_use,
                file_size: registrar
                    .gauge("little_raft_store_file_size_bytes", "Size of the store file in bytes."),
                keys: registrar.gauge("etcd_debugging_mvcc_keys_total", "Current number of keys."),
            }
        });
        *store.reader.lock() = Some(reader);
    }

    /// Releases the store so that it can be reopened and registered again.
    pub fn remove_store(&self) {
        if let Some(reader) = self.store.get().and_then(|store| store.reader.lock().take()) {
            let removed = self.registry.0.unregister(Box::new(reader.commit_seconds()));
            removed.expect("histogram should have been registered with the store");
        }
    }

    /// Registers a collector that is evaluated at scrape time.
    pub(crate) fn add_collector(&self, collector: impl Collector + 'static) {
        let added = self.registry.0.register(Box::new(collector));
        added.expect("metric names should be unique");
    }

    /// Adds the metrics of the replica that `builder` starts. Call this only once.
    pub fn attach<M: RawStateMachine>(self: &Arc<Self>, builder: Builder<M>) -> Builder<M> {
        let metrics = Arc::clone(self);
        let builder = register_metrics(builder, &self.registry.0);
        let builder = builder.expect("metric names should be unique");
        builder.observer(move |event| metrics.on_event(event))
    }

    fn on_event(&self, event: &Event) {
        match event {
            Event::Synced { latency, .. } => self.flushes.observe(latency.as_secs_f64()),
            Event::Sent { to, bytes, .. } => self.peers.get(*to).sent.inc_by(*bytes as u64),
            Event::Received { from, bytes, .. } => {
                self.peers.get(*from).received.inc_by(*bytes as u64)
            }
            Event::Unreachable { to, .. } => self.peers.get(*to).failures.inc(),
            Event::RoundTrip { to, time, .. } => {
                self.peers.get(*to).round_trips.observe(time.as_secs_f64());
            }
            Event::Leadership { leader, .. } => {
                let leader = leader.map_or(0, |leader| leader.0);
                let before = self.leader.swap(leader, Ordering::Relaxed);
                if leader != 0 && leader != before {
                    self.leader_changes.inc();
                }
            }
            _ => {}
        }
    }

    /// Counts a proposal as pending until the returned guard is dropped.
    pub fn propose(&self) -> PendingGuard<'_> {
        self.pending.inc();
        PendingGuard(&self.pending)
    }

    /// Counts a failed proposal.
    pub fn proposal_failed(&self) {
        self.failed.inc();
    }

    /// Renders the metrics in the Prometheus text format.
    pub fn render(&self, status: &Status) -> String {
        self.has_leader.set(status.leader.is_some().into());
        self.is_leader.set((status.state == State::Leader).into());
        self.is_learner.set(is_learner(status).into());
        self.committed.set(signed(status.committed));
        self.applied.set(signed(status.applied));
        if let Some(store) = self.store.get()
            && let Some(reader) = &*store.reader.lock()
        {
            let used_bytes = signed(reader.used_bytes());
            store.size.set(used_bytes);
            store.size_in_use.set(used_bytes);
            store.file_size.set(signed(reader.file_bytes()));
            store.keys.set(signed(reader.live_keys()));
        }
        for member in status.membership.members.iter().filter(|member| member.id != status.id) {
            // Create the peer's series so that they are exported before any traffic occurs.
            self.peers.get(member.id);
        }
        self.registry.render()
    }
}

impl RequestMetrics {
    fn new(registrar: &Registrar, is_extensive: bool) -> Self {
        let labels = ["grpc_type", "grpc_service", "grpc_method"];
        let with_code = [&labels[..], &["grpc_code"]].concat();
        let seconds = || {
            let help = "Latency of gRPC requests, in seconds.";
            let options = HistogramOpts::new("grpc_server_handling_seconds", help);
            registrar.add(HistogramVec::new(options, &labels))
        };
        Self {
            started: registrar.counters(
                "grpc_server_started_total",
                "Total number of gRPC requests started.",
                &labels,
            ),
            handled: registrar.counters(
                "grpc_server_handled_total",
                "Total number of gRPC requests completed.",
                &with_code,
            ),
            seconds: is_extensive.then(seconds),
            received: registrar.counter(
                "etcd_network_client_grpc_received_bytes_total",
                "Total bytes received from gRPC clients.",
            ),
            sent: registrar.counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "Total bytes sent to gRPC clients.",
            ),
        }
    }
}

impl PeerMetrics {
    fn new(registrar: &Registrar) -> Self {
        Self {
            sent: registrar.counters(
                "etcd_network_peer_sent_bytes_total",
                "Total bytes sent to each peer.",
                &["To"],
            ),
            received: registrar.counters(
                "etcd_network_peer_received_bytes_total",
                "Total bytes received from each peer.",
                &["From"],
            ),
            failures: registrar.counters(
                "etcd_network_peer_sent_failures_total",
                "Total number of send failures to each peer.",
                &["To"],
            ),
            round_trips: registrar.histograms(
                "etcd_network_peer_round_trip_time_seconds",
                "Round-trip time to each follower, in seconds.",
                &["To"],
                0.000_1,
                16,
            ),
            cache: RwLock::default(),
        }
    }

    fn get(&self, id: ReplicaId) -> Arc<Peer> {
        let cache = self.cache.read();
        if let Some(peer) = cache.get(&id) {
            return Arc::clone(peer);
        }
        drop(cache);
        let name = format!("{id:x}");
        let peer = Arc::new(Peer {
            sent: self.sent.with_label_values(&[&name]),
            received: self.received.with_label_values(&[&name]),
            failures: self.failures.with_label_values(&[&name]),
            round_trips: self.round_trips.with_label_values(&[&name]),
        });
        let mut cache = self.cache.write();
        cache.insert(id, Arc::clone(&peer));
        peer
    }
}

/// Returns whether this member is a learner according to its own membership view.
pub fn is_learner(status: &Status) -> bool {
    let own = status.membership.member(status.id);
    own.is_some_and(|own| own.role == Role::Learner)
}

/// Converts a number to the value of a gauge, saturating at the maximum.
fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
