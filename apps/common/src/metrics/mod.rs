//! Prometheus metrics. Activity metrics are updated from requests, while sizes are read at scrape
//! time.
//!
//! The metrics that the server also has start with `little_raft_`, and all others with the name of
//! the app.

mod archive;
mod registrar;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{MatchedPath, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use littleraft::raw::RawStateMachine;
use prometheus::core::Collector;
use prometheus::{HistogramVec, IntCounterVec, Registry, TEXT_FORMAT};
use rustix::fs::{StatVfs, statvfs};

pub use self::archive::{ARCHIVE_GAUGES, ArchiveGauge};
pub use self::registrar::{Registrar, signed};
use crate::archive::ArchiveHandle;

/// The metrics that all apps share. The admin port serves them, and an app's client port can add
/// more to a [`Scrape`].
pub struct Metrics {
    app: String,
    pub(crate) registrar: Registrar,
    latency: HistogramVec,
    errors: IntCounterVec,
}

impl Metrics {
    /// Creates the metrics of the replica of `app` in `data_dir`.
    ///
    /// # Panics
    /// Panics if `app` is not a valid prefix for the name of a metric.
    pub fn new(app: &str, data_dir: &Path) -> Arc<Self> {
        let registrar = Registrar::for_process();
        let add_disk_gauge = |name, help, blocks: fn(&StatVfs) -> u64| {
            let dir = data_dir.to_owned();
            // The directory may be missing during a repair, which must not fail the scrape.
            let bytes = move || {
                statvfs(&dir).map_or(f64::NAN, |disk| (blocks(&disk) * disk.f_frsize) as f64)
            };
            registrar.pulling_gauge(&format!("{app}_{name}"), help, bytes);
        };
        add_disk_gauge("disk_size_bytes", "Size of the data disk", |disk| {
            disk.f_blocks
        });
        add_disk_gauge("disk_available_bytes", "Free disk space", |disk| {
            disk.f_bavail
        });
        Arc::new(Self {
            app: app.into(),
            latency: registrar.histograms(
                &format!("{app}_request_duration_seconds"),
                "Request latency in seconds",
                &["request"],
                0.000_25,
                18,
            ),
            errors: registrar.counters(
                &format!("{app}_request_errors_total"),
                "Total number of failed requests",
                &["request", "code"],
            ),
            registrar,
        })
    }

    /// Adds the metrics of the archiver, which are zero if archiving is disabled.
    pub(crate) fn add_archive<M: RawStateMachine>(&self, archive: &ArchiveHandle<M>) {
        for gauge in ARCHIVE_GAUGES {
            let archive = archive.clone();
            let value = move || archive.status().as_ref().map_or(0, gauge.value) as f64;
            self.registrar.pulling_gauge(gauge.name, gauge.help, value);
        }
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
    pub fn scrape(&self) -> Scrape {
        let registry = Registry::new_custom(Some(self.app.clone()), None);
        Scrape {
            shared: self.registrar.render(),
            app: Registrar(registry.expect("the app should have a name")),
        }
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
