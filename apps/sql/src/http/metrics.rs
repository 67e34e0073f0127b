//! Prometheus metrics for this replica and each of its databases.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use apps_common::Scrape;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use prometheus::{GaugeVec, IntCounterVec, Opts};
use tokio::task::spawn_blocking;

use crate::failure::Failure;
use crate::http::api::Api;
use crate::http::health::has_state;
use crate::http::namespaces::{Description, describe_all};

/// Returns all metrics.
pub async fn metrics(State(api): State<Arc<Api>>) -> Result<Response, Failure> {
    Ok(spawn_blocking(move || scrape(&api).into_response()).await?)
}

fn scrape(api: &Api) -> Scrape {
    let service = &api.service;
    let scrape = service.metrics.scrape();
    scrape.counter(
        "commits_total",
        "Total number of changes committed through this replica, each with one or more \
         transactions",
        service.commits.load(Relaxed),
    );
    scrape.counter(
        "conflicts_total",
        "Total number of changes rejected because another change committed first",
        service.conflicts.load(Relaxed),
    );
    scrape.gauge(
        "streams",
        "Number of idle streams that are waiting for their client's next request",
        api.streams.count() as u64,
    );
    if has_state(api) {
        add_databases(&scrape, &describe_all(service));
    }
    scrape
}

/// Idle databases report only their size.
fn add_databases(scrape: &Scrape, databases: &[Description]) {
    scrape.gauge("databases", "Number of databases", databases.len() as u64);
    let gauge = |name, help| scrape.add(GaugeVec::new(Opts::new(name, help), &["database"]));
    let bytes = gauge("database_bytes", "Size of the database in bytes");
    let slowest = gauge(
        "database_slowest_statement_seconds",
        "Duration of the slowest statement in the database on this replica",
    );
    let corrupt = gauge(
        "database_corrupt",
        "1 while the database file on this replica is corrupt, and absent otherwise",
    );
    let statements = Opts::new(
        "database_statements_total",
        "Total number of statements executed in the database on this replica",
    );
    let statements = scrape.add(IntCounterVec::new(statements, &["database"]));
    for database in databases {
        let name = &[&database.name];
        bytes.with_label_values(name).set(database.bytes as f64);
        if database.statements > 0 {
            statements
                .with_label_values(name)
                .inc_by(database.statements);
            let seconds = database.slowest.as_secs_f64();
            slowest.with_label_values(name).set(seconds);
        }
        if database.corruption.is_some() {
            corrupt.with_label_values(name).set(1.0);
        }
    }
}
