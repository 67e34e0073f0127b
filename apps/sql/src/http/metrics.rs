//! Numbers for Prometheus: those of this replica, and of each database on it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apps_group::METRICS_TYPE;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use tokio::task::spawn_blocking;

use crate::failure::Failure;
use crate::http::Site;
use crate::http::namespaces::{Description, describe_all};

/// A number of each database: its name, its type, what it counts, and its value. Idle databases have only their size.
type Series = (
    &'static str,
    &'static str,
    &'static str,
    fn(&Description) -> Option<f64>,
);

const SERIES: [Series; 4] = [
    ("bytes", "gauge", "The size of the database", |database| {
        Some(database.bytes as f64)
    }),
    (
        "statements_total",
        "counter",
        "Statements that have run in it here",
        |database| (database.statements > 0).then_some(database.statements as f64),
    ),
    (
        "slowest_statement_seconds",
        "gauge",
        "The longest of them",
        |database| database.slowest.first().map(|slow| slow.seconds),
    ),
    (
        "damaged",
        "gauge",
        "It is there while the file here is damaged",
        |database| database.damage.as_ref().map(|_| 1.0),
    ),
];

/// Answers with all numbers.
pub async fn metrics(State(site): State<Arc<Site>>) -> Result<impl IntoResponse, Failure> {
    let page = spawn_blocking(move || page(&site)).await?;
    Ok(([(CONTENT_TYPE, METRICS_TYPE)], page))
}

fn page(site: &Site) -> String {
    let (service, databases) = (&site.service, describe_all(&site.service));
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let own = [
        (
            "commits_total",
            "Changes that were committed here, each with the transactions of one or more clients",
            count(&service.commits),
        ),
        (
            "conflicts_total",
            "Changes that were refused, as another one came first",
            count(&service.conflicts),
        ),
        (
            "streams",
            "Sessions that wait for their client's next call",
            site.streams.count() as u64,
        ),
        (
            "databases",
            "The number of databases",
            databases.len() as u64,
        ),
    ];
    let own = [&own[..], &service.archiving.numbers()].concat();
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
