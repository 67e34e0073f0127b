//! Prometheus metrics. Activity metrics are updated from requests and from the library's events,
//! while sizes and log positions are read at scrape time.
//!
//! The metrics that the server also has start with `little_raft_`, and all others with the name of
//! the app.

mod archive;
mod registrar;
mod replica;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{MatchedPath, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use littleraft::Replica;
use littleraft::raw::RawStateMachine;
use littleraft::status::Event;
use littleraft_dashboard::Recorder;
use prometheus::core::Collector;
use prometheus::{HistogramVec, IntCounterVec, Registry, TEXT_FORMAT};
use rustix::fs::statvfs;

pub(crate) use self::archive::ARCHIVE_GAUGES;
pub use self::registrar::{Registrar, signed};
pub use self::replica::ReplicaMetrics;
use crate::archive::ArchiveHandle;

/// The metrics that all apps share.
pub struct Metrics {
    registrar: Registrar,
    replica: ReplicaMetrics,
    latency: HistogramVec,
    errors: IntCounterVec,
    fsyncs: HistogramVec,
    round_trips: HistogramVec,
    data_dir: PathBuf,
    /// The replica's history, for the dashboard.
    pub(crate) recorder: Recorder,
}

impl Metrics {
    /// Creates the metrics of the replica in `data_dir`.
    pub fn new(data_dir: &Path) -> Arc<Self> {
        // Each scrape registers the metrics in `own` under the name of the app.
        let (registrar, own) = (Registrar::default(), Registrar::default());
        Arc::new(Self {
            replica: ReplicaMetrics::new(&registrar),
            latency: own.times(
                "request_duration_seconds",
                "Request latency in seconds",
                &["request"],
                0.000_25,
                18,
            ),
            errors: own.counters(
                "request_errors_total",
                "Total number of failed requests",
                &["request", "code"],
            ),
            fsyncs: own.times(
                "fsync_duration_seconds",
                "Latency of writing and syncing the Raft log in seconds",
                &[],
                0.000_1,
                16,
            ),
            round_trips: own.times(
                "peer_round_trip_seconds",
                "Round-trip time to the followers in seconds",
                &[],
                0.000_1,
                16,
            ),
            data_dir: data_dir.into(),
            recorder: Recorder::default(),
            registrar,
        })
    }

    pub(crate) fn on_event(&self, event: &Event) {
        self.replica.on_event(event);
        let (histogram, time) = match event {
            Event::Synced(time) => (&self.fsyncs, time),
            Event::RoundTrip(_, time) => (&self.round_trips, time),
            _ => return,
        };
        let histogram = histogram.with_label_values::<&str>(&[]);
        histogram.observe(time.as_secs_f64());
    }

    /// Records the latency of a request. `request` must come from a fixed set of names.
    pub fn observe(&self, request: &str, latency: Duration) {
        self.latency
            .with_label_values(&[request])
            .observe(latency.as_secs_f64());
    }

    /// Counts a failed request. Both arguments must come from fixed sets of names.
    pub fn count_error(&self, request: &str, code: &str) {
        self.errors.with_label_values(&[request, code]).inc();
    }

    /// Middleware that records the latency and the errors of HTTP requests, by route.
    pub async fn track(State(metrics): State<Arc<Self>>, request: Request, next: Next) -> Response {
        let route = request.extensions().get::<MatchedPath>().cloned();
        let route = route.as_ref().map_or("other", MatchedPath::as_str);
        let start = Instant::now();
        let response = next.run(request).await;
        metrics.observe(route, start.elapsed());
        let status = response.status();
        if status.is_client_error() || status.is_server_error() {
            metrics.count_error(route, status.as_str());
        }
        response
    }

    /// Collects the current values, without contacting other replicas.
    ///
    /// # Panics
    /// Panics if `app` is empty.
    pub fn scrape<M: RawStateMachine>(
        &self,
        app: &str,
        replica: &Replica<M>,
        archive: &ArchiveHandle<M>,
    ) -> Scrape {
        let status = replica.status();
        self.replica.set_status(&status);
        if let Some(status) = archive.status() {
            self.replica.set_archive(&status);
        }
        let registry = Registry::new_custom(Some(app.into()), None);
        let scrape = Scrape {
            shared: self.registrar.render(),
            app: Registrar(registry.expect("the app should have a name")),
        };
        scrape.add(Ok(self.latency.clone()));
        scrape.add(Ok(self.errors.clone()));
        scrape.add(Ok(self.fsyncs.clone()));
        scrape.add(Ok(self.round_trips.clone()));
        let (has_leader, is_leader) = (status.leader.is_some(), status.leader == Some(status.id));
        scrape.gauge("has_leader", "Whether a leader is known", has_leader.into());
        scrape.gauge("is_leader", "Whether this is the leader", is_leader.into());
        scrape.gauge("committed", "Last committed log index", status.committed);
        scrape.gauge("applied", "Last applied log index", status.applied);
        // The directory may be missing during a repair, which must not fail the scrape.
        if let Ok(disk) = statvfs(&self.data_dir) {
            let (size, available) = (disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize);
            scrape.gauge("disk_size_bytes", "Size of the data disk", size);
            scrape.gauge("disk_available_bytes", "Free disk space", available);
        }
        scrape
    }
}

/// The response to one scrape, to which an app adds its own metrics. Their names are prefixed with
/// the name of the app. The methods panic if a name is invalid or already in use.
pub struct Scrape {
    shared: String,
    app: Registrar,
}

impl Scrape {
    /// Adds a gauge.
    pub fn gauge(&self, name: &str, help: &str, value: u64) {
        self.app.gauge(name, help).set(signed(value));
    }

    /// Adds a counter.
    pub fn counter(&self, name: &str, help: &str, value: u64) {
        self.app.counter(name, help).inc_by(value);
    }

    /// Adds a new metric of any type, and returns it.
    pub fn add<M: Collector + Clone + 'static>(&self, metric: prometheus::Result<M>) -> M {
        self.app.add(metric)
    }
}

impl IntoResponse for Scrape {
    fn into_response(self) -> Response {
        (
            [(CONTENT_TYPE, TEXT_FORMAT)],
            self.shared + &self.app.render(),
        )
            .into_response()
    }
}
