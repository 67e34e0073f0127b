//! A log collector, which stores the records of many producers in one order.
//!
//! Start three replicas, each in its own terminal. They store their data in `log-1` to `log-3`,
//! and log which of them is the leader.
//!
//! ```sh
//! cargo run --example log -- 1
//! cargo run --example log -- 2
//! cargo run --example log -- 3
//! ```
//!
//! A producer has a name, and numbers its batches from 1. A batch is at most 2 MiB of UTF-8, with
//! one record per line. The response is the offset of its first record. Offsets start at 0, but
//! are not consecutive. Send requests to any replica:
//!
//! ```sh
//! curl 127.0.0.1:8401/producers/web/1 --data-binary $'started\nlistening'
//! curl 127.0.0.1:8402/producers/web/2 --data-binary 'stopped'
//! curl 127.0.0.1:8403/records/0   # {"records":["started","listening","stopped"],"next":53}
//! ```
//!
//! A producer repeats a batch until it succeeds, and only then sends the next one, so each batch
//! is stored exactly once and in order. Any other batch gets status 409 and the expected number.
//! Use stable names, because the log remembers up to 1,000 producers forever.
//!
//! A reader follows the log by passing `next` to its next request. At the end of the log, the
//! request waits up to ten seconds for new records. The log retains at least its last 1 GiB. If
//! the offset has been removed, the reader gets status 410 and the first offset that remains.
//!
//! ```sh
//! curl -X PUT 127.0.0.1:8401/retention --json 1000000   # in bytes
//! ```
//!
//! Kill any replica, and the other two continue. Restart it, and it catches up, even if you have
//! deleted its directory.
//!
//! There is no authentication, so it listens only on loopback, with Raft on ports 7221 to 7223.

#[path = "../common/http.rs"]
mod http;
mod segment;
mod store;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::io::ErrorKind;
use std::num::NonZeroU64;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use littleraft::Replica;
use littleraft_admin::shutdown_signal;
use tokio::net::TcpListener;
use tokio::time::timeout;

use self::store::{Batch, Command, Log, Page, Rejection};

type HttpResult<T> = Result<Json<T>, (StatusCode, String)>;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt::init();
    let id = std::env::args().nth(1).and_then(|id| id.parse().ok());
    let Some(id @ 1..=3) = id else {
        return Err("usage: log 1|2|3".into());
    };

    let address = format!("127.0.0.1:840{id}");
    let listener = TcpListener::bind(&address).await;
    let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    let replica = Replica::builder(id)
        .members([1, 2, 3].map(|id| (id, format!("127.0.0.1:722{id}"))))
        .data_dir(format!("log-{id}"))
        .start_durable(Log::open)?;
    let routes = Router::new()
        .route("/producers/{producer}/{sequence}", post(append))
        .route("/records/{offset}", get(follow))
        .route("/retention", put(set_retention))
        .with_state(replica.clone());
    println!("replica {id} serves http://{address}");
    http::serve(listener, routes, shutdown_signal(replica.clone())?).await;
    // Returns the cause if the replica has failed.
    Ok(replica.stop().await?)
}

async fn append(
    State(replica): State<Replica<Log>>,
    Path((producer, sequence)): Path<(String, u64)>,
    lines: String,
) -> HttpResult<u64> {
    let batch = Batch { producer, sequence, lines };
    propose(&replica, Command::Append(batch)).await
}

async fn set_retention(
    State(replica): State<Replica<Log>>,
    Json(bytes): Json<NonZeroU64>,
) -> HttpResult<u64> {
    propose(&replica, Command::SetRetention(bytes.get())).await
}

/// Both commands are safe to repeat, so an unknown outcome needs no status of its own.
async fn propose(replica: &Replica<Log>, command: Command) -> HttpResult<u64> {
    let response = replica.propose(command).await.map_err(unavailable)?;
    response.map(Json).map_err(rejected)
}

async fn follow(State(replica): State<Replica<Log>>, Path(offset): Path<u64>) -> HttpResult<Page> {
    let page = read(&replica, offset).await?;
    if !page.records.is_empty() {
        return Ok(page);
    }
    let grown = replica.read_when(move |log| (log.end() > offset).then_some(()));
    if let Ok(result) = timeout(Duration::from_secs(10), grown).await {
        result.map_err(unavailable)?;
    }
    read(&replica, offset).await
}

/// The read is linearizable, so an offset from one replica is valid on all others.
async fn read(replica: &Replica<Log>, offset: u64) -> HttpResult<Page> {
    let page = replica.read(move |log| log.read(offset)).await;
    let page = page.map_err(unavailable)?;
    if matches!(&page, Err(error) if error.kind() == ErrorKind::InvalidData) {
        replica.report_corruption(move |log| log.read(offset).map(drop));
    }
    page.map_err(unavailable)?.map(Json).map_err(rejected)
}

fn rejected(rejection: Rejection) -> (StatusCode, String) {
    let status = match rejection {
        Rejection::Sequence { .. } => StatusCode::CONFLICT,
        Rejection::Removed { .. } => StatusCode::GONE,
        _ => StatusCode::BAD_REQUEST,
    };
    (status, rejection.to_string())
}

fn unavailable(error: impl Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
