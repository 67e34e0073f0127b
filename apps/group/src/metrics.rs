//! Prometheus metrics.

use little_raft::status::Status;

/// The `Content-Type` of the Prometheus text format.
pub const METRICS_TYPE: &str = "text/plain; version=0.0.4";

/// An app-specific metric: name, description and value. It is a counter if the name ends in
/// `_total`, and a gauge otherwise.
pub type Metric = (&'static str, &'static str, u64);

/// Renders the app-specific metrics and the metrics common to all apps, using only local state.
pub fn metrics(app: &str, status: &Status, own: &[Metric]) -> String {
    let all = [
        (
            "has_leader",
            "Whether this replica has a known leader",
            status.leader.is_some().into(),
        ),
        (
            "is_leader",
            "Whether this replica is the leader",
            (status.leader == Some(status.id)).into(),
        ),
        (
            "committed",
            "Index of the last committed log entry",
            status.committed,
        ),
        (
            "applied",
            "Index of the last applied log entry",
            status.applied,
        ),
    ];
    let mut page = String::new();
    for (name, help, value) in own.iter().chain(&all) {
        let kind = if name.ends_with("_total") {
            "counter"
        } else {
            "gauge"
        };
        let name = format!("{app}_{name}");
        page += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n");
    }
    page
}
