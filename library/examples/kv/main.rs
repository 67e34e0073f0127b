//! A key-value service on axum and redb. Raft runs on the service's own HTTP port, existing data is
//! imported, and reads run concurrently.
//!
//! ```text
//! kv put data-1 color red                # data from before the cluster
//! kv serve data-1 1 127.0.0.1:8001 &
//! kv serve data-2 2 127.0.0.1:8002 &
//! curl 127.0.0.1:8001/initialize --json '{"1": "127.0.0.1:8001", "2": "127.0.0.1:8002"}'
//! kv serve data-3 3 127.0.0.1:8003 &
//! curl -X PUT 127.0.0.1:8001/members/3 -d 127.0.0.1:8003
//! curl 127.0.0.1:8003/keys/color
//! ```

mod store;
mod transport;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Display;
use std::io::ErrorKind;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use littleraft::Replica;
use littleraft::membership::MemberChange;

use self::store::Store;

type Service = State<Replica<Store>>;
type Response<T> = Result<T, (StatusCode, String)>;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["put", dir, key, value] => {
            let dir = std::path::Path::new(dir).join("store");
            std::fs::create_dir_all(&dir)?;
            Ok(Store::open(&dir)?.put_locally(key, value)?)
        }
        ["serve", dir, id, address] => serve(dir.as_ref(), id.parse()?, address).await,
        _ => Err("usage: kv put DIR KEY VALUE | kv serve DIR ID HOST:PORT".into()),
    }
}

async fn serve(dir: &std::path::Path, id: u64, address: &str) -> Result<(), Box<dyn Error>> {
    let listener = tokio::net::TcpListener::bind(address).await?;
    let replica = Replica::builder(id)
        .idle(address)
        .import()
        .data_dir(dir)
        .state_dir(dir.join("store"))
        .cluster(transport::Http::default())
        .start_durable(Store::open)?;
    let routes = axum::Router::new()
        .route("/keys/{key}", get(get_key).put(put_key))
        .route("/initialize", post(initialize))
        .route("/members/{id}", put(add_member))
        .route(
            "/status",
            get(|State(replica): Service| async move { Json(replica.status()) }),
        )
        .with_state(replica.clone())
        .merge(transport::routes(replica.inbox()));
    tokio::select! {
        served = axum::serve(listener, routes) => Ok(served?),
        status = replica.status_when(|_| false) => Ok(status.map(drop)?),
    }
}

async fn put_key(State(replica): Service, Path(key): Path<String>, value: String) -> Response<()> {
    replica.propose((key, value)).await.map_err(unavailable)
}

/// Only the view is created on the apply thread, so slow reads delay neither writes nor each other.
async fn get_key(State(replica): Service, Path(key): Path<String>) -> Response<String> {
    let view = replica.read(Store::view).await.map_err(unavailable)?;
    let wanted = key.clone();
    let found = tokio::task::spawn_blocking(move || view?.get(&wanted));
    let found = found.await.map_err(unavailable)?;
    if found
        .as_ref()
        .is_err_and(|error| error.kind() == ErrorKind::InvalidData)
    {
        replica.report_corruption(move |store| store.view()?.get(&key).map(drop));
    }
    found
        .map_err(unavailable)?
        .ok_or((StatusCode::NOT_FOUND, String::new()))
}

/// Bootstraps the cluster from the data of the member with the lowest id, unless a member has one.
async fn initialize(State(replica): Service, members: Json<BTreeMap<u64, String>>) -> Response<()> {
    replica.initialize(members.0).await.map_err(unavailable)
}

async fn add_member(State(replica): Service, Path(id): Path<u64>, address: String) -> Response<()> {
    let added = replica.change_members(MemberChange::new().add(id, address));
    added.await.map(drop).map_err(unavailable)
}

fn unavailable(error: impl Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
