//! Numbers for Prometheus.

use little_raft::status::Status;

/// The `Content-Type` of a page with such numbers.
pub const METRICS_TYPE: &str = "text/plain; version=0.0.4";

/// A number that an app has of its own: its name, what it counts, and its value. If the name ends with `_total`, it only grows.
pub type Number = (&'static str, &'static str, u64);

/// Returns a page with what each replica can say, and an app's own numbers. It asks nobody else.
pub fn metrics(app: &str, status: &Status, own: &[Number]) -> String {
    let all = [
        (
            "has_leader",
            "Whether this replica knows a leader",
            status.leader.is_some().into(),
        ),
        (
            "is_leader",
            "Whether this replica leads",
            (status.leader == Some(status.id)).into(),
        ),
        (
            "committed",
            "The last committed index of the log",
            status.committed,
        ),
        (
            "applied",
            "The last applied index of the log",
            status.applied,
        ),
    ];
    let mut page = String::new();
    for (name, help, value) in own.iter().chain(&all) {
        let kind = match name.ends_with("_total") {
            true => "counter",
            false => "gauge",
        };
        let name = format!("{app}_{name}");
        page += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n");
    }
    page
}
