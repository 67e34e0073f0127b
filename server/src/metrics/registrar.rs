//! Helpers for defining metrics.

use prometheus::core::Collector;
use prometheus::{
    HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder, exponential_buckets,
};

/// Registers metrics with static names. Its methods panic if a name is invalid or already in use.
pub(super) struct Registrar(pub Registry);

impl Registrar {
    /// Registers a new metric, and returns it.
    pub fn add<M: Collector + Clone + 'static>(&self, metric: prometheus::Result<M>) -> M {
        let metric = metric.expect("metric name and labels should be valid");
        let added = self.0.register(Box::new(metric.clone()));
        added.expect("metric names should be unique");
        metric
    }

    /// Returns a registry with the metrics of this process.
    pub fn for_process() -> Self {
        let registrar = Self(Registry::new());
        #[cfg(target_os = "linux")]
        registrar
            .0
            .register(Box::new(prometheus::process_collector::ProcessCollector::for_self()))
            .expect("metric names should be unique");
        registrar
    }

    /// Registers a gauge.
    pub fn gauge(&self, name: &str, help: &str) -> IntGauge {
        self.add(IntGauge::new(name, help))
    }

    /// Registers a counter.
    pub fn counter(&self, name: &str, help: &str) -> IntCounter {
        self.add(IntCounter::new(name, help))
    }

    /// Registers a counter with labels.
    pub fn counters(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.add(IntCounterVec::new(Opts::new(name, help), labels))
    }

    /// Registers a histogram with `count` buckets that start at `first` seconds and double in size.
    pub fn histograms(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
        first: f64,
        count: usize,
    ) -> HistogramVec {
        let buckets =
            exponential_buckets(first, 2.0, count).expect("bucket parameters should be valid");
        let options = HistogramOpts::new(name, help).buckets(buckets);
        self.add(HistogramVec::new(options, labels))
    }

    /// Registers an info metric: a gauge that is always 1 and carries its value in a label.
    pub fn info_metric(&self, name: &str, help: &str, label: &str, value: &str) {
        let gauge = self.add(IntGaugeVec::new(Opts::new(name, help), &[label]));
        gauge.with_label_values(&[value]).set(1);
    }

    /// Renders all metrics in the Prometheus text format.
    pub fn render(&self) -> String {
        let text = TextEncoder::new().encode_to_string(&self.0.gather());
        text.expect("encoding to a string should not fail")
    }
}
