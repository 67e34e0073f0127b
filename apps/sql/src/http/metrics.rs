//! Prometheus metrics for this replica and each of its databases.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apps_group::METRICS_TYPE;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use tokio::task::spawn_blocking;

use crate::failure::Failure;
use crate::http::Api;
use crate::http::namespaces::{Description, describe_all};

/// A per-database metric: name, type, description and value. Idle databases report only their size.
type Series = (
    &'static str,
    &'static str,
    &'static str,
    fn(&Description) -> Option<f64>,
);

const SERIES: [Series; 4] = [
    (
        "bytes",
        "gauge",
        "Size of the database in bytes",
        |database| Some(database.bytes as f64),
    ),
    (
        "statements_total",
        "counter",
        "Total number of statements executed in the database on this replica",
        |database| (database.statements > 0).then_some(database.statements as f64),
    ),
    (
        "slowest_statement_seconds",
        "gauge",
        "Duration of the slowest statement in the database on this replica",
        |database| database.slowest.first().map(|slow| slow.seconds),
    ),
    (
        "damaged",
        "gauge",
        "1 while the database file on this replica is corrupt, and absent otherwise",
        |database| database.damage.as_ref().map(|_| 1.0),
    ),
];

/// Returns all metrics.
pub async fn metrics(State(api): State<Arc<Api>>) -> Result<impl IntoResponse, Failure> {
    let page = spawn_blocking(move || page(&api)).await?;
    Ok(([(CONTENT_TYPE, METRICS_TYPE)], page))
}

fn page(api: &Api) -> String {
    let (service, databases) = (&api.service, describe_all(&api.service));
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let own = [
        (
            "commits_total",
            "Total number of changes committed through this replica, each with one or more \
             transactions",
            count(&service.commits),
        ),
        (
            "conflicts_total",
            "Total number of changes rejected because another change committed first",
            count(&service.conflicts),
        ),
        (
            "streams",
            "Number of idle streams that are waiting for their client's next request",
            api.streams.count() as u64,
        ),
        ("databases", "Number of databases", databases.len() as u64),
    ];
    let own = [&own[..], &service.archiving.metric_values()].concat();
    let mut page = apps_group::metrics("sql", &service.replica.status(), &own);
    for (name, kind, help, value) in SERIES {
        let name = format!("sql_database_{name}");
        page += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        for (database, value) in databases
            .iter()
            .filter_map(|database| Some((&database.name, value(database)?)))
        {
            page += &format!("{name}{{database=\"{database}\"}} {value}\n");
        }
    }
    page
}
