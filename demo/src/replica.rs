//! A child process, which runs one replica with an HTTP API.

use std::io;
use std::path::PathBuf;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use littleraft::Replica;
use littleraft::membership::MemberChange;
use littleraft_dashboard::Dashboard;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

use crate::error::DemoError;
use crate::ports::Ports;
use crate::store::{Put, Store};
use crate::transport::Partitionable;

/// The settings of a child process, which it receives as an argument in JSON.
#[derive(Serialize, Deserialize)]
pub struct Settings {
    pub id: u64,
    pub ports: Ports,
    pub data_dir: PathBuf,
    /// The directory of the files that partition replicas.
    pub partitions: PathBuf,
    /// The initial members, or the members to contact if `id` is not among them.
    pub members: Vec<u64>,
}

/// The part of a replica's status that the tour needs.
#[derive(Debug, Serialize, Deserialize)]
pub struct Summary {
    pub term: u64,
    pub leader: Option<u64>,
    pub is_voter: bool,
}

type Handle = State<Replica<Store>>;
type HttpResult<T> = Result<Json<T>, (StatusCode, String)>;

/// Runs the replica until it fails, or the parent process exits.
pub async fn run(settings: &str) -> Result<(), DemoError> {
    let settings = serde_json::from_str(settings).map_err(io::Error::from);
    let Settings { id, ports, data_dir, partitions, members } =
        settings.map_err(DemoError::system("parse the settings"))?;
    exit_with_parent();
    tracing_subscriber::fmt().with_ansi(false).init();

    let transport = Partitionable::new(ports.raft(id).to_string(), partitions);
    let builder = Replica::builder(id).data_dir(data_dir).cluster(transport);
    let builder = if members.contains(&id) {
        builder.members(members.iter().map(|&id| (id, ports.raft(id))))
    } else {
        let contacts = members.iter().map(|&id| ports.raft(id));
        builder.join(contacts).address(ports.raft(id))
    };
    let (builder, dashboard) = Dashboard::new().attach(builder);
    let replica = builder.start(Store::default)?;

    let routes = Router::new()
        .route("/put", post(put))
        .route("/get", post(lookup))
        .route("/store", get(store))
        .route("/status", get(status))
        .route("/remove", post(remove))
        .with_state(replica.clone())
        .nest_service("/dashboard", dashboard);
    let listener = TcpListener::bind(ports.http(id)).await;
    let listener = listener.map_err(DemoError::system("bind the replica's HTTP port"))?;
    tokio::select! {
        result = axum::serve(listener, routes) => result.map_err(DemoError::system("serve HTTP")),
        _ = replica.status_when(|status| status.stopped.is_some()) => Ok(replica.stop().await?),
    }
}

/// Exits when standard input is closed, which happens even if the parent is killed.
fn exit_with_parent() {
    std::thread::spawn(|| {
        drop(io::copy(&mut io::stdin(), &mut io::sink()));
        std::process::exit(0);
    });
}

/// Any replica accepts writes. The response is sent once a majority has synced the command.
async fn put(State(replica): Handle, Json(put): Json<Put>) -> HttpResult<u64> {
    respond(replica.propose(put).await)
}

/// A read is linearizable: it sees every write that was acknowledged before it began.
async fn lookup(State(replica): Handle, Json(key): Json<String>) -> HttpResult<Option<String>> {
    let value = replica.read(move |store| Some(store.entries.get(&key)?.value.clone()));
    respond(value.await)
}

async fn store(State(replica): Handle) -> HttpResult<Store> {
    respond(replica.read(Store::clone).await)
}

async fn status(State(replica): Handle) -> Json<Summary> {
    let status = replica.status();
    Json(Summary {
        term: status.term,
        leader: status.leader.map(|leader| leader.0),
        is_voter: status.is_voter,
    })
}

/// Removes a member, unless an earlier request has already done so.
async fn remove(State(replica): Handle, Json(id): Json<u64>) -> HttpResult<()> {
    // The read ensures that the membership is current.
    let Json(()) = respond(replica.read(|_| ()).await)?;
    if replica.status().membership.member(id).is_none() {
        return Ok(Json(()));
    }
    let changed = replica.change_members(MemberChange::new().remove(id));
    respond(changed.await.map(drop))
}

fn respond<T>(result: Result<T, impl ToString>) -> HttpResult<T> {
    let unavailable = |text| (StatusCode::SERVICE_UNAVAILABLE, text);
    result.map(Json).map_err(|error| unavailable(error.to_string()))
}
