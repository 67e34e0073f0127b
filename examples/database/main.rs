//! A replicated SQLite database with an HTTP API.
//!
//! Start three replicas, each in its own terminal. They store their data in `database-1` to
//! `database-3`, and log which of them is the leader.
//!
//! ```sh
//! cargo run --example database -- 1
//! cargo run --example database -- 2
//! cargo run --example database -- 3
//! ```
//!
//! Send requests to any replica. A request is a list of statements, which run in one transaction.
//! `/execute` may write, and `/query` is a linearizable read. Each statement returns its rows.
//!
//! ```sh
//! curl 127.0.0.1:8301/execute --json '[
//!   {"sql": "CREATE TABLE users (id INTEGER PRIMARY KEY, name TEXT UNIQUE)"},
//!   {"sql": "INSERT INTO users (name) VALUES (?) RETURNING id", "params": ["Ada"]}]'
//! curl 127.0.0.1:8302/query --json '[{"sql": "SELECT id, name FROM users"}]'
//! ```
//!
//! Kill any replica, and the other two continue. Restart it, and it catches up, even if you have
//! deleted its directory.
//!
//! After status 400, the request is invalid and has had no effect. After 503, send it again. After
//! 504, the transaction may still commit, so repeat it only if that is harmless, for example
//! because it inserts a unique key.
//!
//! Every replica runs every statement, so the SQL is restricted to what is deterministic. There
//! are no date or random functions, so pass such values as parameters. A parameter is null, a
//! number, a string or an array of bytes, and infinity is `9e999`. There are no views and no
//! `ALTER TABLE`. `rules.rs` has the rules.
//!
//! A row has at most 64 KiB, a request 2 MiB, and SQLite's memory 512 MiB. A write may take a
//! million of SQLite's steps if its rows have up to 2 KiB, and fewer in proportion to its largest
//! row. A request with only a `CREATE INDEX` has no limit of steps. A slow write delays all others.
//! Keep 1 GiB of the disk free, because a write needs space even if it reaches a limit.
//!
//! The limits are for mistakes, not for hostile clients. There is no authentication, so it listens
//! only on loopback, with Raft on ports 7211 to 7213.

mod digest;
#[path = "../common/http.rs"]
mod http;
mod json;
#[cfg(test)]
mod power_cut_test;
mod rules;
mod sql;
mod store;
#[cfg(test)]
mod tests;
mod writer;

use std::fmt::Display;
use std::io::ErrorKind;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use littleraft::Replica;
use littleraft::error::ProposeError;
use littleraft_admin::shutdown_signal;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use self::json::Request;
use self::sql::Output;
use self::store::Database;

type HttpError = (StatusCode, String);

/// Limits the concurrent queries, each of which needs a thread and a connection to SQLite.
static QUERIES: Semaphore = Semaphore::const_new(64);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt::init();
    let id = std::env::args().nth(1).and_then(|id| id.parse().ok());
    let Some(id @ 1..=3) = id else {
        return Err("usage: database 1|2|3".into());
    };

    let address = format!("127.0.0.1:830{id}");
    let listener = TcpListener::bind(&address).await;
    let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    let replica = Replica::builder(id)
        .members([1, 2, 3].map(|id| (id, format!("127.0.0.1:721{id}"))))
        .data_dir(format!("database-{id}"))
        .start_durable(|dir| {
            sql::configure_process(dir).map_err(sql::io_error)?;
            Database::open(dir)
        })?;
    let routes = Router::new()
        .route("/execute", post(execute))
        .route("/query", post(query))
        .with_state(replica.clone());
    println!("replica {id} serves http://{address}");
    http::serve(listener, routes, shutdown_signal(replica.clone())?).await;
    // Returns the cause if the replica has failed.
    Ok(replica.stop().await?)
}

async fn execute(
    State(replica): State<Replica<Database>>,
    Json(Request(statements)): Json<Request>,
) -> Result<Json<Vec<Output>>, HttpError> {
    match replica.propose(statements).await {
        Ok(response) => response.map(Json).map_err(bad_request),
        Err(error @ ProposeError::Unavailable(_)) => Err(unavailable(error)),
        Err(error @ ProposeError::Unknown(_)) => {
            Err((StatusCode::GATEWAY_TIMEOUT, error.to_string()))
        }
        Err(error) => Err(bad_request(error)),
    }
}

/// Only the read transaction begins on the apply thread, so a slow query delays no other request.
async fn query(
    State(replica): State<Replica<Database>>,
    Json(Request(statements)): Json<Request>,
) -> Result<Json<Vec<Output>>, HttpError> {
    let permit = QUERIES.acquire().await.map_err(unavailable)?;
    let view = replica.read(Database::view).await.map_err(unavailable)?;
    let response = spawn_blocking(move || {
        let response = view.and_then(|view| view.query(&statements));
        drop(permit);
        if matches!(&response, Err(error) if error.kind() == ErrorKind::InvalidData) {
            // The replica repeats the query, and repairs itself only if that fails again.
            replica.report_corruption(move |store| store.view()?.query(&statements).map(drop));
        }
        response
    });
    // The task can fail, then the disk, and then the SQL.
    let response = response.await.map_err(unavailable)?.map_err(unavailable)?;
    response.map(Json).map_err(bad_request)
}

fn bad_request(error: impl Display) -> HttpError {
    (StatusCode::BAD_REQUEST, error.to_string())
}

fn unavailable(error: impl Display) -> HttpError {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
