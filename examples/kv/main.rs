//! A key-value service on axum and redb. Raft runs on the service's own HTTP port, existing data is
//! imported, and reads run concurrently. The binary includes the commands of `littleraft-admin`.
//!
//! Write a key before there is a cluster, and then start three replicas, each in its own terminal.
//! They store their data in `kv-1` to `kv-3`, and log which of them is the leader. The HTTP API has
//! no authentication.
//!
//! ```sh
//! cargo run --example kv -- put kv-1 color red
//! cargo run --example kv -- serve kv-1 1 127.0.0.1:8501
//! cargo run --example kv -- serve kv-2 2 127.0.0.1:8502
//! cargo run --example kv -- serve kv-3 3 127.0.0.1:8503
//! ```
//!
//! Form a cluster of the first two, add the third, and send requests to any replica:
//!
//! ```sh
//! curl 127.0.0.1:8501/initialize --json '{"1": "127.0.0.1:8501", "2": "127.0.0.1:8502"}'
//! cargo run --example kv -- member add 3=127.0.0.1:8503 --endpoints 127.0.0.1:8501/admin
//! curl -X PUT 127.0.0.1:8502/keys/size --data-binary large
//! curl 127.0.0.1:8503/keys/color   # red
//! ```
//!
//! `member add` reports that it waits for the replica, which joins at once because it is already
//! running. `status` checks the cluster, if `--endpoints` lists all three, separated by commas.
//!
//! Kill any replica, and the other two continue. Restart it, and it catches up, even if you have
//! deleted its directory. After status 503, send the request again. Status 413 means that a key and
//! its value exceed the limit, which is slightly less than 2 MiB.

#[path = "../common/http.rs"]
mod http;
mod store;
#[cfg(test)]
mod tests;
mod transport;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Display;
use std::io::ErrorKind;
use std::path::PathBuf;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use clap::Parser;
use littleraft::Replica;
use littleraft::error::ProposeError;
use littleraft_admin::Admin;

use self::store::Store;

type Service = State<Replica<Store>>;
type Response<T> = Result<T, (StatusCode, String)>;

#[derive(Parser)]
#[command(about = "A replicated key-value service")]
enum Arguments {
    /// Write a key without replication
    Put { dir: PathBuf, key: String, value: String },
    /// Run one replica
    Serve { dir: PathBuf, id: u64, address: String },
    #[command(flatten)]
    Admin(littleraft_admin::cli::Command),
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    match Arguments::parse() {
        Arguments::Put { dir, key, value } => {
            let dir = dir.join("state");
            std::fs::create_dir_all(&dir)?;
            Ok(Store::open(&dir)?.put_locally(&key, &value)?)
        }
        Arguments::Serve { dir, id, address } => serve(dir, id, &address).await,
        Arguments::Admin(command) => {
            let result = command.run_durable(Store::open).await;
            Ok(result.map_err(|error| error.to_string())?)
        }
    }
}

async fn serve(dir: PathBuf, id: u64, address: &str) -> Result<(), Box<dyn Error>> {
    let listener = tokio::net::TcpListener::bind(address).await;
    let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    let builder = Replica::builder(id).idle(address).import().data_dir(dir);
    let builder = builder.cluster(transport::Http::default());
    // The transport restricts this port to loopback, and has no authentication either.
    let (builder, admin) = Admin::new().allow_unauthenticated().attach(builder)?;
    let replica = builder.start_durable(Store::open)?;
    let routes = axum::Router::new()
        .route("/keys/{key}", get(get_key).put(put_key))
        .route("/initialize", post(initialize))
        .with_state(replica.clone())
        .nest("/admin", admin)
        .merge(transport::routes(replica.inbox()));
    tokio::spawn(http::serve(listener, routes, std::future::pending()));
    // This condition never holds, so the wait ends only with the reason for a stop.
    Ok(replica.status_when(|_| false).await.map(drop)?)
}

async fn put_key(State(replica): Service, Path(key): Path<String>, value: String) -> Response<()> {
    replica.propose((key, value)).await.map_err(|error| match error {
        ProposeError::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, error.to_string()),
        // A write is idempotent, so the client can also retry after an unknown outcome.
        _ => unavailable(error),
    })
}

/// Only the view is created on the apply thread, so slow reads delay neither writes nor each other.
async fn get_key(State(replica): Service, Path(key): Path<String>) -> Response<String> {
    let view = replica.read(Store::view).await.map_err(unavailable)?;
    let wanted = key.clone();
    let found = tokio::task::spawn_blocking(move || view?.get(&wanted));
    let found = found.await.map_err(unavailable)?;
    if found.as_ref().is_err_and(|error| error.kind() == ErrorKind::InvalidData) {
        replica.report_corruption(move |store| store.view()?.get(&key).map(drop));
    }
    found.map_err(unavailable)?.ok_or((StatusCode::NOT_FOUND, "the key does not exist".into()))
}

/// Bootstraps the cluster from the data of the member with the lowest id, unless a member has one.
async fn initialize(State(replica): Service, members: Json<BTreeMap<u64, String>>) -> Response<()> {
    let initialized = replica.initialize(members.0).await;
    initialized.map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))
}

fn unavailable(error: impl Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
